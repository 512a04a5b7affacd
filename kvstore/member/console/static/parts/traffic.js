// The recent traffic of a service or an instance, as GET /v1/service-summaries reports it.

import { h } from "../lib/dom.js";
import { noWrap } from "./table.js";

export const TRAFFIC_COLUMNS = ["Requests/s", "Errors", "Median", "p95"];

/**
 * @typedef {object} Traffic
 * @property {number} requests_per_second
 * @property {number} error_share
 * @property {number | null} median_ms
 * @property {number | null} p95_ms
 * @property {boolean} is_partial
 */

/** @param {Traffic} traffic */
const rate = ({ requests_per_second: value }) => value.toFixed(value < 0.1 ? 2 : 1);
/** @param {Traffic} traffic */
const errors = ({ error_share: share }) => `${(100 * share).toFixed(1)}%`;
/** @param {number} ms */
const latency = (ms) => `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;

/**
 * Return the cells for `TRAFFIC_COLUMNS`, which are blank without traffic.
 * @param {Traffic | null | undefined} traffic
 */
export function trafficCells(traffic) {
  if (!traffic) return TRAFFIC_COLUMNS.map(() => null);
  return [
    [noWrap(rate(traffic)), traffic.is_partial ? h("div.quiet", {}, "partial") : null],
    h(traffic.error_share ? "span.bad" : "span", {}, noWrap(errors(traffic))),
    ...[traffic.median_ms, traffic.p95_ms].map((ms) => (ms === null ? null : noWrap(latency(ms)))),
  ];
}

/**
 * Describe traffic in one line.
 * @param {Traffic | null | undefined} traffic
 */
export function trafficText(traffic) {
  if (!traffic) return "";
  const { median_ms: median, p95_ms: p95 } = traffic;
  const latencies = median === null || p95 === null ? [] : [`median ${latency(median)}`, `p95 ${latency(p95)}`];
  return [`${rate(traffic)} requests per second`, `${errors(traffic)} errors`, ...latencies].join(" · ") + (traffic.is_partial ? " (partial)" : "");
}
