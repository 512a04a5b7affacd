// The status that running gateways publish under gateway/members/.

import { bytesField, bytesOf, textOf } from "./bytes.js";
import { fetchJson } from "./http.js";
import { can, endOf } from "./session.js";
import { kvPath } from "./store.js";

const MEMBERS = "gateway/members/";
const PROCESSES_MAX = 1000;

/**
 * Return the status of every gateway process; null if the user lacks read permission.
 * @returns {Promise<Array<{name, address, revisions, stale, requests, aside, starting, isTruncated, faults, rates}>>} `requests`,
 *     `aside` (ejected), `starting` and `faults` refer to instance keys; `rates` is keyed by service name
 */
export async function readGateways(signal) {
  const prefix = bytesOf(MEMBERS);
  if (!can("read", prefix, endOf(prefix))) return null;
  const { kvs } = await fetchJson("GET", kvPath(prefix, { prefix: true, limit: PROCESSES_MAX }), { signal });
  return kvs.map(read).filter(Boolean);
}

function read(record) {
  const name = textOf(bytesField(record, "key"))?.slice(MEMBERS.length);
  try {
    const status = JSON.parse(record.value);
    return {
      name,
      address: String(status.address ?? ""),
      revisions: status.revisions ?? {},
      stale: String(status.stale ?? ""),
      requests: status.requests ?? {},
      aside: status.aside ?? [],
      isTruncated: status.is_truncated === true,
      faults: status.faults ?? {},
      rates: status.rates ?? {},
    };
  } catch {
    // Another program wrote the key.
    return null;
  }
}
