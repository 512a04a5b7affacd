// Renders the response of /v1/gateway/explain: how gateways would handle a request, and why.

import { bytesOf, printable } from "../lib/bytes.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { link } from "../lib/router.js";
import { can } from "../lib/session.js";

const REASONS_SHOWN = 20;

export const serviceLink = (name) => h("a", { href: link("services", bytesOf(name)) }, printable(name));
export const routeLink = (name) => documentLink("gateway/routes/", name);
export const issuerLink = (name) => documentLink("gateway/issuers/", name);

function documentLink(folder, name) {
  const key = bytesOf(folder + name);
  return can("read", key) ? h("a", { href: link("key", key) }, printable(name)) : printable(name);
}

export function renderExplanation(explanation) {
  return h(
    "div.explanation",
    {},
    verdict(explanation),
    explanation.hidden ? h("p.warning", {}, hiddenNote(explanation.hidden)) : null,
    [...explanation.problems, ...explanation.warnings].map((problem) => h("p.warning", {}, problem)),
    h(
      "div.reasons",
      {},
      reasons("Routes", explanation.routes, "matches", ({ name }) => routeLink(name)),
      reasons("Instances", explanation.instances, "eligible", ({ name, address }) => [printable(name), " ", h("span.mono.quiet", {}, address)]),
      explanation.auth_service ? authService(explanation.auth_service) : null,
      explanation.shares.length > 1 ? shares(explanation.shares) : null,
      explanation.sent ? sent(explanation.sent) : null,
      responseHeaders(explanation.response),
    ),
  );
}

function hiddenNote(services) {
  const needed = services.map((name) => `services/${name}/`).join(" and ");
  return printable(`You may not see this: whether service ${services.join(" or ")} has instances. It needs read permission on ${needed}.`);
}

function verdict(explanation) {
  const caller = explanation.consumer ? h("p", {}, "The caller is ", h("strong", {}, explanation.consumer), ".") : null;
  const check = explanation.auth_service ? h("p", {}, `This assumes that auth service ${printable(explanation.auth_service.name)} admits the request. It was not asked.`) : null;
  const callers = [
    explanation.callers.length ? h("p.quiet", {}, `The route allows ${explanation.callers.join(" or ")}.`) : null,
    (explanation.inherited ?? []).map((rule) => h("p.quiet", {}, "It inherits the rule of route ", routeLink(rule.route), `, which allows only ${rule.callers.join(" or ")}.`)),
  ];
  if (explanation.refusal) {
    const { status, title, detail } = explanation.refusal;
    // Preflight responses and redirects are not errors.
    return h(`div.verdict.${status < 400 ? "yes" : "no"}`, { tabindex: "-1" }, h("p.first", {}, h("strong", {}, `${status} `), title), h("p", {}, detail), caller, callers);
  }
  if (!explanation.service) {
    return h("div.verdict", { tabindex: "-1" }, h("p.first", {}, "No route matches"), h("p", {}, "Gateways respond with 404 unless the request names a service."));
  }
  const ready = explanation.instances.filter((instance) => !instance.why_not);
  const way = explanation.route ? ["via route ", routeLink(explanation.route)] : "by service name";
  return h(
    "div.verdict.yes",
    { tabindex: "-1" },
    h("p.first", {}, "Routed to ", h("strong", {}, serviceLink(explanation.service)), ", ", way),
    h("p", {}, explanation.shares.length > 1 ? "The target is chosen by the traffic split below. For example: " : null, explanation.hidden ? "This assumes that an instance is available." : instanceSummary(ready)),
    explanation.route ? null : h("p.quiet", {}, `To change the default settings, add a route with service: ${explanation.service} and by_name: true.`),
    caller,
    check,
    callers,
  );
}

function instanceSummary(ready) {
  if (!ready.length) return "All instances have failed recently, so gateways try them anyway.";
  if (ready.length === 1) return `${printable(ready[0].name)} (${ready[0].address}) handles the request.`;
  return `One of ${plural(ready.length, "instance")} handles the request, chosen by weight and load.`;
}

function reasons(title, list, yes, name) {
  if (!list.length) return null;
  const rows = list.slice(0, REASONS_SHOWN).map((reason) =>
    h(
      "li",
      {},
      h(`span.lamp.${reason.why_not ? "quiet" : "good"}`, {}, h("span", {}, name(reason))),
      h("div.quiet", {}, reason.why_not ? `excluded: ${reason.why_not}` : yes),
    ),
  );
  const more = list.length - REASONS_SHOWN;
  return h("section", {}, h("h3", {}, title), h("ul", {}, rows), more > 0 ? h("p.quiet", {}, `and ${more} more`) : null);
}

function authService({ name, service, path, groups, headers }) {
  return h(
    "section",
    {},
    h("h3", {}, "Auth service"),
    h("p", {}, issuerLink(name), " asks ", serviceLink(service), " at ", h("span.mono", {}, path)),
    h("p.quiet", {}, `It grants ${groups.join(", ")}, and passes ${headers.join(", ") || "no headers"}.`),
  );
}

function shares(list) {
  const rows = list.map(({ service, version, percent, headers }) =>
    h(
      "li",
      {},
      serviceLink(service),
      version ? ` ${version}` : "",
      `: ${Number(percent.toPrecision(3))}%`,
      headers.length ? h("div.quiet", {}, `plus all requests with ${headers.join(" and ")}`) : null,
    ),
  );
  return h("section", {}, h("h3", {}, "Traffic split"), h("ul", {}, rows));
}

function responseHeaders({ headers, without }) {
  if (!headers.length && !without.length) return null;
  return h(
    "section.sent",
    {},
    h("h3", {}, "Response headers"),
    headers.length ? h("pre", {}, headers.map(printable).join("\n")) : null,
    without.length ? h("p.quiet", {}, `Removed headers: ${without.join(", ")}`) : null,
  );
}

function sent({ method, target, host, headers, without }) {
  const lines = [`${method} ${target}`, `host: ${host}`, ...headers].map(printable);
  return h(
    "section.sent",
    {},
    h("h3", {}, "Upstream request"),
    h("pre", {}, lines.join("\n")),
    without.length ? h("p.quiet", {}, `Removed headers: ${without.join(", ")}`) : null,
  );
}
