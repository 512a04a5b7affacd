// A picker for a revision: by slider, number or time.

import { fill, h, svg } from "../lib/dom.js";
import { formatTime } from "../lib/format.js";
import { isHistoryGone, watch } from "../lib/http.js";
import { revisionAt } from "../lib/prefix_history.js";
import { revisions, timeOf } from "../lib/revisions.js";
import { kvPath } from "../lib/store.js";
import { attempt, errorBox, notify } from "./notice.js";
import { keepHistoryAdvice } from "./keep_history.js";

const MARKED_REVISIONS = 10000;
const MARKED_CHANGES = 20000;
const MARKED_BYTES = 16 * 1024 * 1024;
const BARS = 240;
const BAR_HEIGHT = 28;
const DRAW_MS = 300;
const MINUTES = { "5 minutes ago": 5, "An hour ago": 60, "A day ago": 1440, "A week ago": 10080 };

export class Timeline {
  /**
   * @param {Uint8Array} prefix the keys whose changes are marked
   * @param {{oldest, current}} known the response of GET /v1/revisions
   * @param {object} options `signal`; `onChoice` receives each selected revision, and its time if that was compacted
   */
  constructor(prefix, { oldest, current }, { signal, onChoice }) {
    this.prefix = prefix;
    this.signal = signal;
    this.onChoice = onChoice;
    this.oldest = oldest;
    this.current = current.revision;
    this.revision = this.current;
    this.failure = h("div");
    this.bars = svg("svg.bars", { viewBox: `0 0 ${BARS} ${BAR_HEIGHT}`, preserveAspectRatio: "none", "aria-hidden": "true" });
    const field = (type, name, more) => h("input", { type, name, ...more, on: { change: (event) => this.#taken(event.target) } });
    const range = { min: oldest.revision, max: this.current, value: this.current };
    this.slider = field("range", "slider", { ...range, "aria-label": "Revision" });
    this.number = field("number", "revision", { ...range, min: 1, required: true });
    this.time = field("datetime-local", "time", { step: 1 });
    this.slider.addEventListener("input", () => {
      this.number.value = this.slider.value;
    });
    this.newest = h("span", {}, `now: revision ${this.current}`);
    this.element = this.#build();
    /** The revisions that changed a key under the prefix, oldest first. */
    this.marks = [];
    this.#follow(prefix);
  }

  #build() {
    const { revision: oldest, time } = this.oldest;
    const button = (text, click) => h("button.small", { type: "button", on: { click } }, text);
    const ago = Object.entries(MINUTES).map(([text, minutes]) => button(text, () => this.chooseMoment(new Date(Date.now() - minutes * 60000))));
    return h(
      "div.card.timeline",
      {},
      this.bars,
      this.slider,
      h("div.ends.quiet", {}, h("span", {}, `revision ${oldest}`, time ? `, ${formatTime(time)}` : ""), this.newest),
      oldest > 1 ? h("p.quiet", {}, `History before revision ${oldest} was compacted. If a policy keeps it, enter an earlier revision or time.`, keepHistoryAdvice()) : null,
      h("div.fields", {}, h("label", {}, "Revision", this.number), h("label", {}, "Time", this.time)),
      h(
        "div.buttons",
        {},
        button("‹ Previous change", () => this.earlier()),
        button("Next change ›", () => this.later()),
        ago,
        button("Now", () => this.choose(this.current)),
      ),
      this.failure,
    );
  }

  choose(revision, moment) {
    this.revision = revision;
    for (const input of [this.slider, this.number]) input.value = revision;
    timeOf(revision).then((time) => {
      if (time) this.time.value = localTime(new Date(time));
    });
    this.onChoice(revision, moment);
  }

  chooseMoment(date) {
    return attempt(this.failure, async () => {
      try {
        const { asked: requested } = await revisions({ time: date.toISOString(), signal: this.signal });
        this.choose(requested.revision);
      } catch (error) {
        if (!isHistoryGone(error)) throw error;
        this.choose(await revisionAt(this.prefix, date, this.signal), date);
      }
    });
  }

  #taken(input) {
    if (!input.value || !input.reportValidity()) return;
    if (input === this.time) this.chooseMoment(new Date(input.value));
    else this.choose(Number(input.value));
  }

  /** Select the revision of the previous change. */
  earlier() {
    const before = this.marks.filter((mark) => mark <= this.revision);
    const target = before.at(-2) ?? before[0] - 1;
    if (target >= this.oldest.revision) this.choose(target);
    else notify("No earlier changes found");
  }

  later() {
    const next = this.marks.find((mark) => mark > this.revision);
    if (next) this.choose(next);
    else notify("No later changes");
  }

  /** Mark past changes and watch for new ones. */
  #follow(prefix) {
    const enough = new AbortController();
    let [changes, bytes] = [0, 0];
    let timer = null;
    const add = (data, revision) => {
      if (revision !== this.marks.at(-1)) this.marks.push(revision);
      bytes += data.value?.length ?? 0;
      changes += 1;
      // Past these limits, changes are simply not marked.
      if (bytes > MARKED_BYTES || changes > MARKED_CHANGES) enough.abort();
      timer ??= setTimeout(() => {
        timer = null;
        if (!this.signal.aborted) this.#showMarks();
      }, DRAW_MS);
    };
    const after = Math.max(this.oldest.revision - 1, this.current - MARKED_REVISIONS);
    const path = kvPath(prefix, { prefix: true, watch: true, revision: after });
    watch(path, { put: add, delete: add, end: (error) => fill(this.failure, errorBox(error)) }, AbortSignal.any([this.signal, enough.signal]));
  }

  #showMarks() {
    this.current = Math.max(this.current, this.marks.at(-1));
    for (const input of [this.slider, this.number]) input.max = this.current;
    this.slider.value = this.revision;
    drawBars(this.bars, this.marks, this.oldest.revision, this.current);
    fill(this.newest, `now: revision ${this.current}`);
  }
}

/** Format a date for a datetime-local input. */
function localTime(date) {
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60000);
  return local.toISOString().slice(0, 19);
}

/** Draw a histogram of changes along the slider. */
function drawBars(index, marks, oldest, current) {
  const numbers = new Array(BARS).fill(0);
  for (const mark of marks) {
    const share = (mark - oldest) / Math.max(1, current - oldest);
    numbers[Math.min(BARS - 1, Math.max(0, Math.floor(share * BARS)))] += 1;
  }
  const most = Math.max(...numbers);
  fill(
    index,
    numbers.map((number, x) => {
      if (!number) return null;
      const height = BAR_HEIGHT * (0.25 + (0.75 * number) / most);
      return svg("rect", { x: x + 0.1, y: BAR_HEIGHT - height, width: 0.8, height });
    }),
  );
}
