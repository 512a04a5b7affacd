// The Policies screen: #/policies/PREFIX lists them, and ?do=show, edit or new opens one.

import { bytesOf, pathOf, startsWith, toBase64 } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { plural, size } from "../lib/format.js";
import { deletePolicy, readPolicies } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { administered, canChangePolicy, managesPolicies, session } from "../lib/session.js";
import { command, curl } from "../lib/snippets.js";
import { copyAs } from "../parts/copy_as.js";
import { readOnly } from "../parts/denied.js";
import { confirm } from "../parts/dialog.js";
import { attempt, notify } from "../parts/notice.js";
import { policyLink, prefixName, rulesOf } from "../parts/policy_summary.js";
import { emptyState, table } from "../parts/table.js";
import { showValue } from "../parts/value.js";
import { PolicyForm } from "./policies_form.js";

export const styles = ["parts/table.css", "screens/policies.css"];

export async function open(context) {
  const { view, route, signal, title, guard } = context;
  const action = route.query.get("do");
  const policies = await readPolicies(route.key, signal);
  const policy = policies.get(route.key);
  if (policy ? canChangePolicy(policy) && ["new", "edit"].includes(action) : managesPolicies() && action === "new") {
    title(policy ? `Edit the policy of ${prefixName(route.key)}` : "New policy");
    const form = new PolicyForm(policy ? route.key : startingPrefix(route.key), policy, signal);
    guard(() => form.hasChanges());
    fill(view, form.element);
    form.focus();
  } else if (action && policy) {
    showPolicy(context, policy, policies);
  } else {
    showList(context, policies);
  }
}

/** Start a new policy at a prefix that the user administers, such as a team's "config/shop.". */
function startingPrefix(prefix) {
  if (session.current.is_root || administered().some((own) => startsWith(prefix, own))) return prefix;
  return administered().find((own) => startsWith(own, prefix)) ?? administered()[0] ?? prefix;
}

function showList({ view, route, title, shortcut }, all) {
  const policies = all.list;
  title(route.key.length ? `Policies for ${prefixName(route.key)}` : "Policies");
  const create = () => navigate(link("policies", route.key, { do: "new" }));
  if (managesPolicies()) shortcut("n", "new policy", create);
  const rows = table("Policies", ["Prefix", "Rules", "Size with history"]);
  rows.show(policies.map((policy) => ({ id: toBase64(policy.prefix), cells: () => [policyLink(policy), tags(policy, all), size(policy.usedBytes)], signature: "" })));
  const snippets = { curl: curl("GET", `/v1/policies?under=${pathOf(route.key)}`), kvstore: command("policy list", [], route.key) };
  const button = managesPolicies() ? h("button.primary", { type: "button", on: { click: create } }, "New policy") : null;
  const about = "A policy validates the values under a prefix, requires messages, keeps history or masks secrets.";
  fill(
    view,
    h("div.toolbar", {}, h("p.quiet", {}, `${plural(policies.length, "policy", "policies")}. A nested policy adds to the rules of enclosing ones.`), h("div.end", {}, button, copyAs(snippets))),
    rows.element,
    policies.length ? null : emptyState(h("p", {}, `No policies. ${about}`)),
    managesPolicies() ? null : whyReadOnly(),
  );
}

function tags(policy, policies) {
  const inherited = rulesOf(policies.inheritedBy(policy)).map((rule) => `${rule} (inherited)`);
  return [...rulesOf(policy), ...inherited].map((rule) => h("span.tag", {}, rule));
}

function whyReadOnly() {
  if (session.current.read_only) return readOnly();
  const reason = managesPolicies() ? "Only root can change this policy. You can add rules with a policy on a longer prefix of your own." : "Only root and a prefix's admins can change policies.";
  return h("p.quiet", {}, reason);
}

function showPolicy({ view, signal, title, shortcut }, policy, policies) {
  const { prefix, schema } = policy;
  title(`Policy of ${prefixName(prefix)}`);
  const failure = h("div");
  const edit = () => navigate(link("policies", prefix, { do: "edit" }));
  const mayChange = canChangePolicy(policy);
  if (mayChange) shortcut("e", "edit the policy", edit);
  const button = (kind, text, click) => (mayChange ? h(`button.${kind}`, { type: "button", on: { click } }, text) : null);
  fill(
    view,
    h("p", {}, tags(policy, policies)),
    h("p", {}, h("a", { href: link("keys", prefix) }, "The keys"), ` use ${size(policy.usedBytes)}, including their history.`),
    h(
      "div.buttons",
      {},
      button("primary", "Edit", edit),
      copyAs({ curl: curl("GET", `/v1/policies/${pathOf(prefix)}`), kvstore: command("policy get", [], prefix) }),
      button("danger", "Delete", () => attempt(failure, () => remove(policy, signal))),
    ),
    mayChange ? null : whyReadOnly(),
    failure,
    schema ? [h("h2", {}, "Schema"), showValue(bytesOf(schema), { format: "json", label: "Schema" })] : null,
  );
}

async function remove(policy, signal) {
  const { losses, needsForce } = await deletePolicy(policy.prefix, { dryRun: true, signal });
  const content = ["The keys are kept, and follow any enclosing policies.", ...losses].map((text) => h("p", {}, text));
  if (!(await confirm(`Delete the policy of ${prefixName(policy.prefix)}?`, content, "Delete", { danger: true }))) return;
  await deletePolicy(policy.prefix, { force: needsForce, signal });
  notify("Policy deleted");
  navigate(link("policies"));
}
