// Runs Socket.IO servers, connects to them through gateways, and prints the servers that each client reached.

import { once } from "node:events";
import http from "node:http";
import net from "node:net";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const [host, instances, gateways] = JSON.parse(process.argv[2]);
const CLIENTS = 12;
const SESSIONS = 2;

for (const [name, port] of Object.entries(instances)) {
  const server = http.createServer().listen(port, host);
  new Server(server).on("connection", (socket) => socket.on("name", (reply) => reply(name)));
  await once(server, "listening");
}

/** Start a TCP balancer that alternates between the gateways, and connects from its own address. */
async function balancer(localAddress) {
  let connections = 0;
  const server = net.createServer((client) => {
    const upstream = net.connect({ host, port: gateways[connections++ % gateways.length], localAddress });
    client.on("error", () => upstream.destroy()).pipe(upstream);
    upstream.on("error", () => client.destroy()).pipe(client);
  });
  await once(server.listen(0, host), "listening");
  return `http://${host}:${server.address().port}`;
}

/** Connect by long polling, wait for the upgrade to WebSocket, and return the server's name. */
function session(url) {
  return new Promise((resolve, reject) => {
    const socket = io(url);
    socket.on("connect_error", reject).on("disconnect", reject);
    socket.io.engine.on("upgradeError", reject).on("upgrade", () => {
      socket.emit("name", (name) => {
        resolve(name);
        socket.close();
      });
    });
  });
}

const reached = [];
for (let client = 1; client <= CLIENTS; client++) {
  const url = await balancer(`127.0.0.${client}`);
  const names = [];
  for (let count = 0; count < SESSIONS; count++) names.push(await session(url));
  reached.push(names);
}
process.stdout.write(JSON.stringify(reached), () => process.exit(0));
