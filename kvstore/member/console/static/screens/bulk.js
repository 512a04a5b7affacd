// Bulk actions on a prefix. Each one shows a preview before it writes.

import { printable } from "../lib/bytes.js";
import { isRunning } from "../lib/change.js";
import { fill, h } from "../lib/dom.js";
import { link, navigate } from "../lib/router.js";
import { permitted } from "../lib/session.js";
import { canAccessPrefix, prefixForm, requireReadAccess } from "../parts/prefix.js";
import { deleteKeys } from "../parts/bulk/delete.js";
import { exportKeys } from "../parts/bulk/export.js";
import { importKeys } from "../parts/bulk/import.js";
import { moveKeys } from "../parts/bulk/move.js";
import { denied } from "../parts/denied.js";
import { attempt } from "../parts/notice.js";

export const styles = ["parts/rows.css", "screens/bulk.css"];

const writesBelow = (prefix) => canAccessPrefix("write", prefix);
const writesSomewhere = (prefix) => writesBelow(prefix) || permitted("write").length > 0;

const ACTIONS = {
  export: { title: "Export", may: () => true, run: exportKeys },
  import: { title: "Import", may: writesBelow, run: importKeys },
  copy: { title: "Copy", may: writesSomewhere, run: moveKeys },
  rename: { title: "Rename", may: writesBelow, run: moveKeys },
  delete: { title: "Delete", may: writesBelow, run: deleteKeys },
};

export async function open({ view, route, signal, title, shortcut, moved, guard }) {
  guard(isRunning);
  const { key: prefix, query } = route;
  const what = ACTIONS[query.get("do")] ? query.get("do") : "export";
  title(`${ACTIONS[what].title} ${prefix.length ? `keys under ${printable(prefix)}` : "all keys"}`);
  if (!requireReadAccess(view, route)) return;
  const offered = Object.entries(ACTIONS).filter(([, { may }]) => may(prefix));
  offered.forEach(([name, { title: label }], number) => {
    shortcut(String(number + 1), label.toLowerCase(), () => navigate(link("bulk", prefix, { do: name })));
  });
  const tabs = offered.map(([name, { title: label }]) =>
    h("a", { href: link("bulk", prefix, { do: name }), "aria-current": name === what ? "page" : null }, label),
  );
  const content = h("div");
  const form = prefixForm(prefix, (other) => link("bulk", other, { do: what }));
  fill(view, h("div.tabs", { role: "navigation", "aria-label": "Actions" }, tabs), form, content);
  if (!ACTIONS[what].may(prefix)) {
    fill(content, denied("write", prefix, { isPrefix: true }));
    return;
  }
  const keep = (parameters) => moved(link("bulk", prefix, { do: what, ...parameters }));
  await attempt(content, () => ACTIONS[what].run({ view: content, prefix, signal, query, what, moved: keep }));
}
