// Server-side search of keys and values, with streamed results.

import { bytesField, bytesOf, printable, textOf } from "../lib/bytes.js";
import { fill, h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { streamLines } from "../lib/http.js";
import { readPolicies } from "../lib/policies.js";
import { link, navigate } from "../lib/router.js";
import { command, curl, program, python } from "../lib/snippets.js";
import { kvPath } from "../lib/store.js";
import { prefixField } from "../parts/prefix.js";
import { copyAs } from "../parts/copy_as.js";
import { denied } from "../parts/denied.js";
import { errorBox } from "../parts/notice.js";
import { pagedList } from "../parts/paged_list.js";

export const styles = ["parts/rows.css", "screens/search.css"];

const HITS = 1000;
const HITS_MAX = 10000;

export async function open({ view, route, signal, title, shortcut }) {
  const text = route.query.get("text") ?? "";
  title(text ? `Search for “${printable(bytesOf(text))}”` : "Search");
  const search = {
    text,
    prefix: route.key,
    in: ["keys", "values"].includes(route.query.get("in")) ? route.query.get("in") : null,
    exact: route.query.has("case"),
    revision: route.query.get("revision"),
    limit: Math.min(Number(route.query.get("limit")) || HITS, HITS_MAX),
  };
  const { form, field } = searchForm(search);
  shortcut("i", "edit the search", () => field.select());
  fill(view, form);
  if (!text) {
    view.append(h("p.quiet", {}, "Search keys and values. Results appear as they are found."));
    field.focus();
    return;
  }
  if (search.revision) {
    const now = h("a", { href: address({ ...search, revision: null }) }, "Search the current keys");
    view.append(h("p.quiet", {}, `Searching revision ${printable(bytesOf(search.revision))}. `, now));
  }
  const { element, run, cancel } = results(search, signal);
  shortcut("c", "cancel the search", cancel);
  view.append(element);
  await run();
}

function address({ text, prefix, in: where, exact, revision, limit }) {
  return link("search", prefix, {
    text,
    in: where,
    case: exact ? "match" : null,
    revision,
    limit: limit === HITS ? null : limit,
  });
}

function searchForm(search) {
  const field = h("input", { type: "search", name: "text", value: search.text, required: true, autocomplete: "off", spellcheck: "false" });
  const below = prefixField(search.prefix);
  const choice = (value, label) => h("option", { value, selected: (search.in ?? "") === value }, label);
  const where = h("select", { name: "in" }, choice("", "Keys and values"), choice("keys", "Keys only"), choice("values", "Values only"));
  const exact = h("input", { type: "checkbox", name: "case", checked: search.exact });
  const submit = (event) => {
    event.preventDefault();
    const next = { ...search, text: field.value, prefix: below.bytes(), in: where.value || null, exact: exact.checked };
    const target = address({ ...next, limit: HITS });
    // An identical search does not change the URL, so rerun it explicitly.
    if (target === location.hash) dispatchEvent(new CustomEvent("search-again"));
    else navigate(target);
  };
  const form = h(
    "form.search-form",
    { on: { submit } },
    h("label", {}, "Text", field),
    below.element,
    h("label", {}, "Search in", where),
    h("label.inline", {}, exact, "Match case"),
    h("button.primary", {}, "Search"),
  );
  return { form, field };
}

const SKIPPED = { forbidden: "Only the keys that you may read were searched.", secret: "Secret values were not searched." };

function results(search, signal) {
  const pattern = patternOf(search);
  const hits = pagedList((hit) => hitRow(hit, pattern, search.revision), "Results");
  const progress = h("progress", { "aria-label": "Keys searched" });
  const button = h("button.small", { type: "button", on: { click: () => cancel() } }, "Cancel");
  const state = h("span", { role: "status" });
  const end = h("div");
  // This is not part of the URL, so that a shared link reveals nothing.
  const reveal = h("input", { type: "checkbox", on: { change: () => run() } });
  const revealField = h("label.inline", { hidden: true }, reveal, "Search and reveal secret values");
  let running = null;

  const cancel = () => running?.abort();

  async function run() {
    cancel();
    const mine = new AbortController();
    running = mine;
    hits.show([]);
    fill(end);
    progress.removeAttribute("value");
    progress.hidden = false;
    button.hidden = false;
    const reached = { searched: 0, of: 0 };
    fill(state, "Searching");
    try {
      await collect(search, AbortSignal.any([signal, mine.signal]), hits, reveal.checked, (line) => {
        Object.assign(reached, line);
        progress.max = Math.max(line.of, 1);
        progress.value = line.searched;
        fill(state, `${resultCount(hits.items.length)} so far, in ${count(line.searched)} of ${plural(line.of, "key")}`);
      });
      fill(state, `${resultCount(hits.items.length)} in ${plural(reached.searched, "key")}`);
      if (reached.more) fill(end, more(search, hits.items.length));
      else if (!hits.items.length) fill(end, suggestions(search));
      // A private key is secret without a policy.
      if (reached.skipped?.includes("secret")) revealField.hidden = false;
      end.append(...(reached.skipped ?? []).map((reason) => h("p.quiet.notes", {}, SKIPPED[reason])));
    } catch (error) {
      if (signal.aborted || running !== mine) return;
      const examined = reached.of ? `${count(reached.searched)} of ${plural(reached.of, "key")}` : "the first keys";
      fill(state, `${resultCount(hits.items.length)} in ${examined}`, mine.signal.aborted ? ": canceled" : "");
      if (error.kind === "permission_denied") fill(state);
      if (!mine.signal.aborted) fill(end, error.kind === "permission_denied" ? denied("read", search.prefix, { isPrefix: true }) : errorBox(error));
    }
    progress.hidden = true;
    button.hidden = true;
  }

  addEventListener("search-again", run, { signal });
  const bar = h("div.buttons.search-state", {}, progress, state, button, copyAs(snippets(search)), revealField);
  showIfSecrets(revealField, search.prefix, signal);
  return { element: h("div", {}, bar, hits.element, end), run, cancel };
}

async function showIfSecrets(element, prefix, signal) {
  // The search itself reports a failure.
  const policies = await readPolicies(prefix, signal).catch(() => null);
  if (policies?.list.some(({ secret }) => secret)) element.hidden = false;
}

const resultCount = (number) => (number ? plural(number, "result") : "No results");

async function collect(search, signal, hits, reveal, onProgress) {
  for await (const line of streamLines(pathOfSearch(search, reveal), { signal })) {
    if (line.in === undefined) {
      onProgress(line);
      continue;
    }
    hits.add({ key: bytesField(line, "key"), in: line.in, revision: line.mod_revision, excerpt: bytesField(line, "excerpt") });
  }
}

function pathOfSearch({ text, prefix, in: where, exact, revision, limit }, reveal = false) {
  const asksForReserved = prefix.length > 0 || text.includes("__kvstore");
  return kvPath(prefix, { search: text, in: where, ignore_case: !exact, revision, limit, reveal, skip_reserved: !asksForReserved });
}

/** Build the pattern that highlights matches. */
function patternOf({ text, exact }) {
  return new RegExp(`(${text.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&")})`, exact ? "u" : "iu");
}

/** Render bytes with each match highlighted. */
function withHits(bytes, pattern) {
  const text = textOf(bytes);
  if (text === null) return printable(bytes);
  // Splitting on a capture group puts the matches at odd indexes.
  return text.split(pattern).map((part, index) => {
    const label = printable(bytesOf(part));
    return index % 2 ? h("mark", {}, label) : label;
  });
}

function hitRow({ key, in: where, revision, excerpt }, pattern, past) {
  const target = link("key", key, { revision: past });
  return h(
    "li",
    {},
    h("a.mono.name", { href: target }, where === "key" ? withHits(key, pattern) : printable(key)),
    h("span.quiet.aside", {}, where === "key" ? "in the key" : "in the value", ` · revision ${revision}`),
    excerpt ? h("div.mono.excerpt", {}, withHits(excerpt, pattern)) : null,
  );
}

function more(search, shownHits) {
  const further = search.limit < HITS_MAX;
  return h(
    "div.problem.warning",
    {},
    h("strong", {}, `Showing only the first ${plural(shownHits, "result")}`),
    h(
      "p",
      {},
      "Use a longer search term or a prefix to narrow the results. ",
      further ? h("a", { href: address({ ...search, limit: HITS_MAX }) }, `Show up to ${count(HITS_MAX)}`) : null,
    ),
  );
}

function suggestions(search) {
  const wider = [];
  if (search.exact) wider.push(h("li", {}, h("a", { href: address({ ...search, exact: false }) }, "Ignore case")));
  if (search.in) wider.push(h("li", {}, h("a", { href: address({ ...search, in: null }) }, "Search both keys and values")));
  if (search.prefix.length) {
    wider.push(h("li", {}, h("a", { href: address({ ...search, prefix: new Uint8Array() }) }, "Search all prefixes")));
  }
  return wider.length ? h("div", {}, h("p", {}, "Broaden the search:"), h("ul", {}, wider)) : null;
}

function snippets(search) {
  const { text, prefix, in: where, exact, revision } = search;
  const options = [where && `--in=${where}`, !exact && "--ignore-case", revision && `--rev=${revision}`].filter(Boolean);
  const named = [
    where ? `, place=SearchPlace.${where.toUpperCase()}` : "",
    exact ? "" : ", ignore_case=True",
    revision ? `, revision=${revision}` : "",
  ].join("");
  const names = where ? "from kvstore.types import SearchPlace\n" : "";
  return {
    curl: () => `${curl("GET", pathOfSearch(search))} -N`,
    kvstore: () => command("search", options, text, prefix),
    Python: () => names + program(`for hit in db.search(${python(text)}, ${python(prefix)}${named}):`, "    print(hit.key, hit.excerpt)"),
  };
}
