// The advice that follows a note about compacted history.

import { h } from "../lib/dom.js";

export const keepHistoryAdvice = () => [
  " To keep more from now on, run ",
  h("code", {}, "kvstore policy set PREFIX --keep-history 90d"),
  ".",
];
