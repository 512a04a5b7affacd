// A service that uses the `consul` package, and reports what it gives it.
// Usage: node consul.js PORT AGENT_PORT DOCUMENT_URL, with CONSUL_HTTP_TOKEN set.
import { createServer } from "node:http";
import Consul from "consul";

const [port, agentPort] = process.argv.slice(2, 4).map(Number);
const token = process.env.CONSUL_HTTP_TOKEN;
const consul = new Consul({ port: agentPort, defaults: { token } });

const document = await fetch(process.argv[4], { headers: { Authorization: `Bearer ${token}` } });
const state = { document: await document.json() };

function follow(name, method, options, select) {
  consul
    .watch({ method, options, backoffMax: 1000 })
    .on("change", (data) => (state[name] = select(data)))
    .on("error", (error) => console.error(error.message));
}

follow("greeting", consul.kv.get, { key: "config/cart/greeting" }, (pair) => pair?.Value);
follow("billing", consul.health.service, { service: "billing", passing: true }, (entries) =>
  entries.map(({ Service }) => `${Service.Address}:${Service.Port}`),
);

createServer((request, response) => {
  response.end(JSON.stringify(state[request.url.slice(1)] ?? null));
}).listen(port, "127.0.0.1");

await consul.agent.service.register({
  name: "cart",
  port,
  check: { name: "HTTP", http: `http://127.0.0.1:${port}/health`, interval: "1s", timeout: "20s" },
});
