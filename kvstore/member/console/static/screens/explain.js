// The merged configuration of any layers: #/explain/?prefix=A&prefix=B. With &files, their files.

import { bytesOf } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { navigate } from "../lib/router.js";
import { denied } from "../parts/denied.js";
import { layerFiles } from "../parts/layer_files.js";
import { attempt } from "../parts/notice.js";
import { explainLink, origins } from "../parts/origins.js";
import { canAccessPrefix } from "../parts/prefix.js";
import { updateRelativeTimes } from "../parts/relative_time.js";

export const styles = ["parts/rows.css", "parts/table.css", "screens/service.css"];

export async function open({ view, route, signal }) {
  const layers = route.query.getAll("prefix");
  const input = h("input.mono", { name: "layers", required: true, value: layers.join(" "), placeholder: "config/base/ config/shop/" });
  const submit = (event) => {
    event.preventDefault();
    navigate(explainLink(input.value.trim().split(/\s+/)));
  };
  const content = h("div", {}, h("p.quiet", {}, "See the document that a service gets, and where each value comes from. A later prefix overrides an earlier one."));
  fill(view, h("form.line-form", { on: { submit } }, h("label", {}, "Prefixes, separated by spaces", input), h("button", {}, "Explain")), content);
  updateRelativeTimes(view, signal);
  const render = route.query.has("files") ? layerFiles : origins;
  /** @param {{kind?: string}} error */
  const explainDenial = (error) => {
    const hidden = layers.map(bytesOf).find((layer) => !canAccessPrefix("read", layer));
    if (error.kind !== "permission_denied" || !hidden) throw error;
    return denied("read", hidden, { isPrefix: true });
  };
  if (layers.length) await attempt(content, async () => fill(content, await render(layers, signal).catch(explainDenial)));
}
