// A service that follows and confirms its configuration, and registers itself, through `kvstore agent`.
// KVSTORE_ENDPOINTS is the agent's URL. Without KVSTORE_TOKEN, the agent uses its default token.
//
//   node examples/typescript/service.ts shop-1 127.0.0.1:8080    # serves config/shop/greeting; needs Node.js 26
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

if (process.argv.length !== 4) throw new Error("usage: service NAME HOST:PORT");
const [name, address] = [encodeURIComponent(process.argv[2]), process.argv[3]];
const agent = process.env.KVSTORE_ENDPOINTS || "http://127.0.0.1:8500";
const query = `?prefix=config/base/&prefix=config/shop/&session=${crypto.randomUUID()}`;
let config: { greeting: string } | undefined;
let [report, pause, stop] = ["", new AbortController(), new AbortController()];

/** Validates a document and puts it into effect. Returns the reason if it is rejected. */
function apply(next: { greeting: string }): string {
  if (typeof next.greeting !== "string" || !next.greeting) return "greeting must not be empty, and must be text";
  config = next;
  return "";
}

/** Doubles up to 8 s, with jitter, so that instances do not retry together. */
const backoffMs = (failures: number) => (500 + Math.random() * 500) * 2 ** Math.min(failures, 3);

/** Sends a request, and logs a failure. A GET must return a revision, and its 409 is an invalid document. */
async function call(method: string, path: string, body?: string, etag?: string) {
  const headers = { Authorization: `Bearer ${process.env.KVSTORE_TOKEN ?? ""}`, ...(etag && { "If-None-Match": etag }) };
  const timeoutMs = method === "GET" ? 45_000 : 5000;
  try {
    const response = await fetch(agent + path, { method, headers, body, signal: AbortSignal.timeout(timeoutMs) });
    const result = { status: response.status, headers: response.headers, text: await response.text() };
    const isDocument = result.headers.has("X-Kvstore-Revision") && [200, 304, 409].includes(result.status);
    if (method === "GET" ? isDocument : response.ok) return result;
    throw new Error(result.text);
  } catch (error: any) {
    console.error(`${method} ${agent}${path}: ${error.cause ?? error}`);
  }
}

/** Applies each change. The first read does not wait, so in an outage it gets the agent's copy. */
async function follow() {
  for (let etag = "", poll = "", rejection = "", failures = 0; ; ) {
    const response = await call("GET", `/v1/config${query}&optional=config/base/&format=json&instance=${name}${poll}`, undefined, etag);
    if (!response) {
      await sleep(backoffMs(failures++));
      continue;
    }
    const { status, headers, text } = response;
    if (status === 200) [etag, rejection] = [headers.get("ETag")!, apply(JSON.parse(text))];
    const [revision, rollout] = [Number(headers.get("X-Kvstore-Revision")), headers.get("X-Kvstore-Rollout") ?? ""];
    const error = status === 409 ? JSON.parse(text).message : rejection;
    if (status !== 304) console.log(`new configuration: ${error || "applied"}`);
    report = JSON.stringify({ revision, rollout, error, service: "shop", reload: "live" });
    [poll, failures] = [`&wait=30s&revision=${revision}`, 0];
    pause.abort(); // Wakes `renew`, which sends the report.
  }
}

/** Sends each report, and repeats it with the registration three times per TTL until a signal arrives. */
async function renew() {
  const [instance, service] = [`/v1/instances/${name}${query}`, `/v1/services/shop/${name}`];
  for (let failures = 0; !stop.signal.aborted; pause = new AbortController()) {
    const registered = !config || (await call("PUT", `${service}?ttl=30s`, address));
    const reported = !report || (await call("PUT", `${instance}&ttl=30s`, report));
    failures = registered && reported ? 0 : failures + 1;
    const delayMs = failures ? backoffMs(failures - 1) : 8000 + Math.random() * 2000;
    await sleep(delayMs, undefined, { signal: pause.signal }).catch(() => {});
  }
  await call("DELETE", instance); // Tells a rollout that the exit is planned.
  await call("DELETE", service);
  process.exit(0);
}

stop.signal.onabort = () => pause.abort();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stop.abort());
const [, host, port] = address.match(/^\[?(.*?)\]?:(\d+)$/) ?? [];
createServer((_, response) => {
  response.writeHead(config ? 200 : 503, { "Content-Type": "text/plain; charset=utf-8" });
  response.end(config?.greeting ?? "no configuration yet");
}).listen(Number(port), host, () => Promise.all([follow(), renew()]));
