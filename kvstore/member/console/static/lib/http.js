// Requests to the node that served this page. Reads are retried until the node and the cluster respond.

import { reasonOf, titleOf } from "./advice.js";

const PAUSE_MS_MIN = 100;
const PAUSE_MS_MAX = 2000;
const UNREACHABLE_PAUSE_MS_MIN = 500;
const UNREACHABLE_PAUSE_MS_MAX = 5000;
const SILENCE_MS = 40000;
export const LATE_MS = 2000;

/** Transient failures: no response, no response behind a proxy, no leader. */
const TRANSIENT = [0, 502, 503];
/** Statuses that mean the node itself did not respond. */
export const UNREACHABLE = [0, 502];
/** Streams also retry after too many streams and after a proxy timeout. */
const TRANSIENT_FOR_STREAMS = [429, 504];

/** Overdue calls and their last failure, which is null if no response has arrived. */
export const lateCalls = new Map();
/** The window event that fires when `lateCalls` changes. */
export const LATE = "kvstore-late";

/** The highest revision that the page has seen, and whether that cluster was replaced or restored. */
export const cluster = { revision: 0, isReplaced: false };

/** Abort controllers of the reads and streams that are safe to start again. */
const restartable = new Set();

export function markLate(name, failure) {
  lateCalls.set(name, failure);
  dispatchEvent(new Event(LATE));
}

export function clearLate(name) {
  if (lateCalls.delete(name)) dispatchEvent(new Event(LATE));
}

/** Drop the connections of all pending reads and streams; each retries on a new one. */
export function reconnect() {
  for (const connection of restartable) connection.abort();
}

/** The kinds that the console distinguishes among the errors under /v3/, which omit a kind that their message identifies. */
const ETCD_KINDS = new Map([
  ["etcdserver: mvcc: required revision has been compacted", "compacted"],
  ["etcdserver: permission denied", "permission_denied"],
  ["etcdserver: role name not found", "role_not_found"],
  ["etcdserver: user name not found", "user_not_found"],
  ["kvstore: invalid policy", "invalid_policy"],
  ["kvstore: the policy change needs force", "policy_needs_force"],
]);

/** Details may follow one of etcd's messages, after a colon. */
const etcdKind = (message) => Array.from(ETCD_KINDS).find(([text]) => `${message}: `.startsWith(`${text}: `))?.[1] ?? "";

/** Return whether an error means that the requested history is gone. */
export const isHistoryGone = (error) => error.kind === "compacted" || error.kind === "not_retained";

/** An error response from the server. Decide by its `kind`, and never by its text. */
export class ApiError extends Error {
  constructor(status, fields = {}) {
    super(fields.title || fields.message || `The node returned status ${status}`);
    this.status = status;
    this.fields = fields;
    this.detail = fields.detail && fields.detail !== this.message ? fields.detail : fields.title && fields.message;
    this.serverMessage = fields.message ?? "";
    this.kind = fields.kind ?? etcdKind(this.serverMessage);
    this.hint = fields.hint ?? fields.details?.[0]?.message ?? "";
    if (titleOf(this.kind)) {
      this.detail = reasonOf({ kind: this.kind, message: this.serverMessage, hint: this.hint });
      this.message = titleOf(this.kind);
    }
  }
}

/** `renew`, set by main.js, prompts for a new login and resolves once there is one. */
export const login = { renew: null };

/**
 * Send a request and return the response.
 * @param {object} options `json` or `body`, `headers`, `signal`; `message`: why a write is made;
 *     `emergency`: bypass the rollout rules, as root or an admin;
 *     `reads`: this POST is safe to retry; `isLogin`: do not prompt for a login on 401; `waits`: marks a long poll, and
 *     is the non-blocking path to retry with; `timeoutMs`: how long each attempt waits for the response headers
 */
export async function call(method, path, options = {}) {
  for (;;) {
    try {
      return await sendWithRetries(method, path, options);
    } catch (error) {
      if (error.status !== 401 || !login.renew || options.isLogin) throw error;
      await login.renew();
      options.signal?.throwIfAborted();
    }
  }
}

async function sendWithRetries(method, path, options) {
  const { signal, reads = false, isLogin = false, waits = null } = options;
  const repeats = reads || method === "GET" || method === "HEAD";
  if (cluster.isReplaced && !repeats) {
    // The write's revision conditions refer to the previous cluster.
    throw new ApiError(409, { title: "The cluster was replaced or restored", detail: "Copy any unsaved changes, then reload the page." });
  }
  const late = { failure: null };
  const timer = setInterval(() => {
    // The login dialog explains its own delays.
    if (isLogin || (waits && !late.failure)) return;
    markLate(late, late.failure);
  }, LATE_MS);
  try {
    for (let tries = 0; ; tries += 1) {
      const response = await send(method, (tries && waits) || path, options, repeats);
      if (!UNREACHABLE.includes(response.status)) clearUnreachable();
      sawRevision(response.headers.get("X-Kvstore-Revision"));
      if (response.ok || response.status === 304) return response;
      late.failure = await failureOf(response);
      if (!repeats || !TRANSIENT.includes(response.status)) throw late.failure;
      await sleep(pauseAfter(tries, response.status), signal);
    }
  } finally {
    clearInterval(timer);
    clearLate(late);
  }
}

function sawRevision(text) {
  cluster.revision = Math.max(cluster.revision, Number(text) || 0);
}

/** Make a call without retries or a login, and return its JSON. `timeoutMs` covers the body too. */
export async function attemptOnce(method, path, { timeoutMs, ...options }) {
  const signal = AbortSignal.timeout(timeoutMs);
  let response = Response.error();
  try {
    response = await send(method, path, { ...options, signal }, false);
    if (response.ok) return await response.json();
  } catch {
    response = Response.error();
  }
  throw Object.assign(await failureOf(response), { isTimeout: signal.aborted });
}

/** Back off longer for an unresponsive node, since a restart takes longer than an election. */
function pauseAfter(tries, status) {
  const [first, longest] = UNREACHABLE.includes(status) ? [UNREACHABLE_PAUSE_MS_MIN, UNREACHABLE_PAUSE_MS_MAX] : [PAUSE_MS_MIN, PAUSE_MS_MAX];
  return Math.min(first * 2 ** tries, longest);
}

/** Clear the calls that are overdue only because the node was not responding. */
function clearUnreachable() {
  const fields = Array.from(lateCalls).filter(([, failure]) => UNREACHABLE.includes(failure?.status));
  for (const [late] of fields) {
    late.failure = null;
    lateCalls.delete(late);
  }
  if (fields.length) dispatchEvent(new Event(LATE));
}

/** Return the response; a network error yields status 0. */
async function send(method, path, { json, body, headers, message, emergency, signal, timeoutMs }, repeats) {
  const connection = new AbortController();
  const timer = timeoutMs && setTimeout(() => connection.abort(), timeoutMs);
  if (repeats) restartable.add(connection);
  try {
    return await fetch(path, {
      method,
      signal: signal ? AbortSignal.any([signal, connection.signal]) : connection.signal,
      headers: {
        "X-Kvstore-Console": "1",
        ...(json && { "Content-Type": "application/json" }),
        ...(message && { "X-Kvstore-Message": encodeURIComponent(message) }),
        ...(emergency && { "X-Kvstore-Emergency": "true" }),
        ...headers,
      },
      body: json ? JSON.stringify(json) : body,
      credentials: "same-origin",
      cache: "no-store",
      redirect: "error",
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    return Response.error();
  } finally {
    clearTimeout(timer);
    restartable.delete(connection);
  }
}

async function failureOf(response) {
  const silent = {
    title: "The node is not responding",
    detail: "The write may have been applied, or may still be, even while you see the old value.",
  };
  const fields = response.status ? await response.json().catch(() => ({})) : silent;
  const causeLength = Number(response.headers.get("X-Kvstore-Cause-Length"));
  // The rest of the message, and the hint, are advice for commands and programs.
  if (causeLength && fields.message) Object.assign(fields, { message: Array.from(fields.message).slice(0, causeLength).join(""), detail: "", details: [] });
  const failure = new ApiError(response.status, fields);
  failure.revision = Number(response.headers.get("X-Kvstore-Revision"));
  return failure;
}

/** Send a request and return the parsed JSON. */
export async function fetchJson(method, path, options) {
  return (await call(method, path, options)).json();
}

/**
 * Have the node apply one of the console's rules, or run one of its queries; see member/server/console.py.
 * @param {string} name
 * @param {unknown} json
 * @param {AbortSignal} [signal]
 */
export const convert = (name, json, signal) => fetchJson("POST", `/ui/convert/${name}`, { json, reads: true, signal });

/** Sleep; reject if the signal aborts. */
export function sleep(milliseconds, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const timer = setTimeout(() => {
      signal?.removeEventListener("abort", stop);
      resolve();
    }, milliseconds);
    const stop = () => {
      clearTimeout(timer);
      reject(signal.reason);
    };
    signal?.addEventListener("abort", stop, { once: true });
  });
}

/** Yield the parsed lines of an NDJSON response as they arrive. */
export async function* streamLines(path, options = {}) {
  const headers = { Accept: "application/x-ndjson", ...options.headers };
  const response = await call("GET", path, { ...options, headers });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const parts = (rest + value).split("\n");
      rest = parts.pop();
      for (const part of parts) {
        if (!part) continue;
        const line = JSON.parse(part);
        if (line.error !== undefined) throw new ApiError(response.status, line);
        yield line;
      }
    }
  } finally {
    // This also cancels the work on the server.
    reader.cancel().catch(() => {});
  }
}

/**
 * Watch a key or prefix until the signal aborts. The watch resumes after node and leader failures, and delivers each
 * change once.
 * @param {string} path including the query ("?prefix&watch&revision=N")
 * @param {object} handlers `put` and `delete` receive the data and the revision; `compacted` the data; `end`
 *     the error that ended it permanently
 */
export async function watch(path, handlers, signal) {
  const cursor = { last: null, since: new Set() };
  let pause = PAUSE_MS_MIN;
  try {
    for (;;) {
      const began = Date.now();
      await followOnce(path, handlers, signal, cursor);
      pause = Date.now() - began > PAUSE_MS_MAX ? PAUSE_MS_MIN : Math.min(2 * pause, PAUSE_MS_MAX);
      await sleep(pause, signal);
    }
  } catch (error) {
    if (signal.aborted) return;
    handlers.end?.(error);
  }
}

/** Consume one stream until it ends. Throw only errors that a retry would hit again. */
async function followOnce(path, handlers, signal, cursor) {
  const silence = new AbortController();
  // No "Accept: text/event-stream": with it, a failure has status 200 for the sake of EventSource.
  const headers = cursor.last === null ? {} : { "Last-Event-ID": cursor.last };
  let response;
  try {
    response = await call("GET", path, { headers, signal: AbortSignal.any([signal, silence.signal]) });
  } catch (error) {
    if (!TRANSIENT_FOR_STREAMS.includes(error.status)) throw error;
    return;
  }
  // The node sends a comment every 15 seconds, so a long silence means a dead connection.
  let heard = Date.now();
  const timer = setInterval(() => {
    if (Date.now() - heard > SILENCE_MS) silence.abort();
  }, SILENCE_MS / 4);
  restartable.add(silence);
  try {
    for await (const { event, data, id } of events(response)) {
      heard = Date.now();
      if (data) deliver(event, JSON.parse(data), handlers, cursor);
      if (id === undefined) continue;
      cursor.last = id;
      cursor.since.clear();
      sawRevision(id);
    }
  } finally {
    restartable.delete(silence);
    clearInterval(timer);
  }
}

/** Deliver an event unless it is a duplicate: an interrupted revision is resent in full. */
function deliver(event, data, handlers, cursor) {
  const name = `${data.mod_revision} ${data.key ?? ""} ${data.key_base64 ?? ""}`;
  if (data.mod_revision) {
    if (cursor.since.has(name)) return;
    cursor.since.add(name);
  }
  // If the failure is permanent, the response to the next request explains it.
  if (event !== "end") handlers[event]?.(data, data.mod_revision);
}

/** Yield a response's server-sent events. Comments become events without data. */
async function* events(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let text = "";
  for (;;) {
    // Treat a broken connection as the end of the stream.
    const { done, value } = await reader.read().catch(() => ({ done: true }));
    if (done) return;
    const blocks = (text + value).split("\n\n");
    text = blocks.pop();
    for (const block of blocks) {
      const fields = {};
      for (const line of block.split("\n")) {
        const cut = line.indexOf(": ");
        if (cut > 0) fields[line.slice(0, cut)] = line.slice(cut + 2);
      }
      yield fields;
    }
  }
}
