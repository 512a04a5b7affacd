// A service that loads, follows and confirms its configuration, and registers itself.
//
//   kvstore put config/shop/greeting hello
//   node examples/typescript/service.ts shop-1 127.0.0.1:8080    # before Node.js 22.18, use tsc
//
// KVSTORE_ENDPOINTS lists the members' URLs, and KVSTORE_TOKEN is an optional token.
// The service chooses a member at random, unless KVSTORE_ENDPOINT_ORDER is "listed".
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

type Config = { greeting: string };

let endpoints = shuffled((process.env.KVSTORE_ENDPOINTS || "http://127.0.0.1:2379").split(","));
let config: Config | undefined;
let isStopping = false;

/** Spreads instances over the members, unless they must keep the listed order. */
function shuffled(urls: string[]): string[] {
  if (process.env.KVSTORE_ENDPOINT_ORDER === "listed") return urls;
  const ranked = urls.map((url) => ({ url, rank: Math.random() }));
  return ranked.sort((a, b) => a.rank - b.rank).map(({ url }) => url);
}

/** Validates a document and puts it into effect. Returns the reason if it is rejected. */
function apply(next: Config): string {
  if (typeof next.greeting !== "string" || !next.greeting) return "greeting must not be empty";
  config = next;
  return "";
}

/** Sends one request. After a failure, the next call goes to another member. */
async function call(method: string, path: string, body?: object, etag?: string) {
  const headers = new Headers(etag ? { "If-None-Match": etag } : {});
  if (process.env.KVSTORE_TOKEN) headers.set("Authorization", `Bearer ${process.env.KVSTORE_TOKEN}`);
  try {
    const request = { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(5000) };
    const response = await fetch(endpoints[0] + path, request);
    const text = await response.text();
    // A 409 with a revision describes an invalid configuration, which the caller reports.
    const isInvalid = response.status === 409 && response.headers.has("X-Kvstore-Revision");
    if (response.status >= 400 && !isInvalid) throw new Error(`${response.status}: ${text}`);
    return { status: response.status, headers: response.headers, text };
  } catch (error) {
    endpoints = [...shuffled(endpoints.slice(1)), endpoints[0]];
    throw error;
  }
}

/** Runs until a signal. Each poll waits 3 s at most, so the 10 s leases are renewed in time. */
async function follow(name: string, address: string) {
  const query = `prefix=config/base/&prefix=config/shop/&session=${randomUUID()}`;
  const poll = `/v1/config?format=json&wait=3s&instance=${encodeURIComponent(name)}&${query}`;
  const instance = `/v1/instances/${encodeURIComponent(name)}?${query}`;
  const service = `/v1/services/shop/${encodeURIComponent(name)}`;
  let [etag, rejection, revision] = ['""', "", 0];

  while (!isStopping) {
    try {
      const { status, headers, text } = await call("GET", `${poll}&revision=${revision}`, undefined, etag);
      if (status === 200) [etag, rejection] = [headers.get("ETag")!, apply(JSON.parse(text))];
      revision = Number(headers.get("X-Kvstore-Revision"));
      const rollout = headers.get("X-Kvstore-Rollout") ?? "";
      const error = status === 409 ? JSON.parse(text).message : rejection;
      // A failed registration must not prevent the report.
      if (config) await call("PUT", `${service}?ttl=10s`, { address }).catch(console.error);
      await call("PUT", instance, { revision, rollout, error, reload: "live" });
    } catch (error) {
      console.error(String(error));
      await sleep(500 + Math.random() * 1000);
    }
  }
  for (const path of [service, instance]) await call("DELETE", path).catch(console.error);
}

async function main(name: string, listen: string) {
  const server = createServer((_, response) => {
    response.writeHead(config ? 200 : 503, { "Content-Type": "text/plain; charset=utf-8" });
    response.end(config?.greeting ?? "no configuration yet");
  });
  const [host, port] = listen.split(":");
  await once(server.listen(Number(port), host), "listening");
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => (isStopping = true));
  await follow(name, `${host}:${(server.address() as AddressInfo).port}`);
  server.close();
}

if (process.argv.length !== 4) throw new Error("usage: service NAME HOST:PORT");
main(process.argv[2], process.argv[3]);
