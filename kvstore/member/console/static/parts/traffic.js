// The recent traffic of a service or an instance, as GET /v1/service-summaries reports it.

import { h } from "../lib/dom.js";
import { noWrap } from "./table.js";

export const TRAFFIC_COLUMNS = ["Requests/s", "Errors", "Median", "p95"];

const rate = ({ requests_per_second: value }) => value.toFixed(value < 0.1 ? 2 : 1);
const errors = ({ error_share: share }) => `${(100 * share).toFixed(1)}%`;
const latency = (ms) => `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;

/** Return the cells for `TRAFFIC_COLUMNS`, which are blank without traffic. */
export function trafficCells(traffic) {
  if (!traffic) return TRAFFIC_COLUMNS.map(() => null);
  return [
    [noWrap(rate(traffic)), traffic.is_partial ? h("div.quiet", {}, "partial") : null],
    h(traffic.error_share ? "span.bad" : "span", {}, noWrap(errors(traffic))),
    ...[traffic.median_ms, traffic.p95_ms].map((ms) => (ms === null ? null : noWrap(latency(ms)))),
  ];
}

/** Describe traffic in one line. */
export function trafficText(traffic) {
  if (!traffic) return "";
  const latencies = traffic.median_ms === null ? [] : [`median ${latency(traffic.median_ms)}`, `p95 ${latency(traffic.p95_ms)}`];
  return [`${rate(traffic)} requests per second`, `${errors(traffic)} errors`, ...latencies].join(" · ") + (traffic.is_partial ? " (partial)" : "");
}
