// The findings of a health report: one line each, with the advice folded below.

import { h, keyedList, setText } from "../lib/dom.js";
import { docsReference } from "../lib/format.js";
import { ROOT } from "../lib/permissions.js";
import { session } from "../lib/session.js";
import { command, commandAs } from "../lib/snippets.js";
import { copyButton } from "./copy_as.js";

/** Create a list whose findings stay open, and keep their focus, while their text changes. */
export function findingList() {
  const element = h("div");
  const show = keyedList(element, finding);
  return { element, show: (problems) => show(withKeys(problems)) };
}

function finding() {
  const [title, advice, code, runbook] = [h("summary"), h("p"), h("code"), h("p.quiet")];
  const fix = h("p.command", {}, needsAdministrator() ? "An administrator can run:" : null, code, copyButton(() => code.textContent));
  const element = h("details", {}, title, advice, fix, runbook);
  return {
    element,
    show(problem) {
      element.className = `problem finding ${problem.severity}`;
      setText(title, problem.title);
      setText(advice, problem.remedy);
      setText(code, withEndpoint(problem.command));
      fix.hidden = !problem.command;
      setText(runbook, docsReference(problem.runbook));
    },
  };
}

const needsAdministrator = () => session.current.authentication && !session.current.is_root;

/** Add this node's endpoint and a user who may run it to a kvstore command, so that it works from anywhere. */
function withEndpoint(line) {
  if (!line.startsWith("kvstore ")) return line;
  const words = line.slice("kvstore ".length);
  return needsAdministrator() ? commandAs(ROOT, words, []) : command(words, []);
}

/** Pair problems with unique keys, numbering those of the same kind and member. */
function withKeys(problems) {
  const seen = new Map();
  return problems.map((problem) => {
    const key = `${problem.id} ${problem.member}`;
    seen.set(key, (seen.get(key) ?? 0) + 1);
    return [`${key} ${seen.get(key)}`, problem];
  });
}
