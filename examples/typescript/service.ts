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

const TIMEOUT_MS = 5_000;
const POLL_WAIT_MS = 30_000;
const TTL_MS = 30_000; // Of the registration and the report.

let endpoints = shuffled((process.env.KVSTORE_ENDPOINTS || "http://127.0.0.1:2379").split(","));
let config: Config | undefined;
let isStopping = false;

/** Returns a random delay, so that instances do not retry together. */
const retryDelayMs = () => 500 + Math.random() * 1000;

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

/** Sends one request, which is a long poll if it has an ETag. After a failure, the next call goes to another member. */
async function call(method: string, path: string, body?: string, etag?: string) {
  const headers = new Headers(etag ? { "If-None-Match": etag } : {});
  if (process.env.KVSTORE_TOKEN) headers.set("Authorization", `Bearer ${process.env.KVSTORE_TOKEN}`);
  const endpoint = endpoints[0];
  try {
    const signal = AbortSignal.timeout(TIMEOUT_MS + (etag ? POLL_WAIT_MS : 0));
    const response = await fetch(endpoint + path, { method, headers, body, signal });
    const text = await response.text();
    // A 409 with a revision describes an invalid configuration, which the caller reports.
    const isInvalid = response.status === 409 && response.headers.has("X-Kvstore-Revision");
    if (response.status >= 400 && !isInvalid) throw new Error(`${response.status}: ${text}`);
    return { status: response.status, headers: response.headers, text };
  } catch (error) {
    if (endpoint === endpoints[0]) endpoints = [...shuffled(endpoints.slice(1)), endpoint];
    throw error;
  }
}

/**
 * Puts each new body immediately, and repeats it three times per TTL.
 * It runs independently of the polls, so that a slow or failed poll cannot delay a renewal.
 */
function keep(path: string, query = "") {
  let body = "";
  let pause = new AbortController();

  async function renew() {
    while (!isStopping) {
      pause = new AbortController();
      let delayMs = TTL_MS / 3;
      try {
        if (body) await call("PUT", `${path}?ttl=${TTL_MS / 1000}s&${query}`, body);
      } catch (error) {
        console.error(String(error));
        delayMs = retryDelayMs();
      }
      await sleep(delayMs, undefined, { signal: pause.signal }).catch(() => {});
    }
  }

  const renewing = renew();
  return {
    set(next: object) {
      if (JSON.stringify(next) === body) return;
      body = JSON.stringify(next);
      pause.abort();
    },
    /** Waits for the last PUT, which could otherwise take effect after the DELETE. */
    async remove() {
      pause.abort();
      await renewing;
      await call("DELETE", `${path}?${query}`).catch(console.error);
    },
  };
}

/** Applies and reports each change. On a signal, it deregisters and exits. */
async function follow(name: string, address: string) {
  const query = `prefix=config/base/&prefix=config/shop/&session=${randomUUID()}`;
  const poll = `/v1/config?format=json&wait=${POLL_WAIT_MS / 1000}s&instance=${encodeURIComponent(name)}&${query}`;
  const registration = keep(`/v1/services/shop/${encodeURIComponent(name)}`);
  const report = keep(`/v1/instances/${encodeURIComponent(name)}`, query);
  let [etag, rejection, revision] = ['""', "", 0];

  async function stop() {
    isStopping = true;
    await Promise.all([registration.remove(), report.remove()]);
    process.exit(0);
  }
  for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, stop);

  while (!isStopping) {
    try {
      const { status, headers, text } = await call("GET", `${poll}&revision=${revision}`, undefined, etag);
      if (status === 200) [etag, rejection] = [headers.get("ETag")!, apply(JSON.parse(text))];
      revision = Number(headers.get("X-Kvstore-Revision"));
      const rollout = headers.get("X-Kvstore-Rollout") ?? "";
      const error = status === 409 ? JSON.parse(text).message : rejection;
      if (config) registration.set({ address });
      report.set({ revision, rollout, error, reload: "live" });
    } catch (error) {
      console.error(String(error));
      await sleep(retryDelayMs());
    }
  }
}

async function main(name: string, listen: string) {
  const server = createServer((_, response) => {
    response.writeHead(config ? 200 : 503, { "Content-Type": "text/plain; charset=utf-8" });
    response.end(config?.greeting ?? "no configuration yet");
  });
  const [host, port] = listen.split(":");
  await once(server.listen(Number(port), host), "listening");
  await follow(name, `${host}:${(server.address() as AddressInfo).port}`);
}

if (process.argv.length !== 4) throw new Error("usage: service NAME HOST:PORT");
main(process.argv[2], process.argv[3]);
