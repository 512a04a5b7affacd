// Human-readable numbers, sizes and times.

const UNITS = ["bytes", "KiB", "MiB", "GiB", "TiB"];
const numbers = new Intl.NumberFormat("en");

export const count = (number) => numbers.format(number);

/** "1 key", "2 keys". */
export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;

/** Turn a member's message into a sentence. A key or a name at its start keeps its case. */
export const sentence = (text) => text.replace(/^(?!\S*[/._]\S|\S*\/)./, (letter) => letter.toUpperCase()).replace(/\.?$/, ".");

export function size(bytes) {
  let unit = 0;
  let left = bytes;
  while (left >= 1024 && unit < UNITS.length - 1) {
    left /= 1024;
    unit += 1;
  }
  const digits = unit && left < 10 ? 1 : 0;
  return `${left.toFixed(digits)} ${unit === 0 && bytes === 1 ? "byte" : UNITS[unit]}`;
}

/** Format seconds as "3 s", "4 min", "2 h 5 min" or "6 days". */
export function duration(seconds) {
  const whole = Math.round(seconds);
  if (seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (whole < 120) return `${whole} s`;
  const minutes = Math.round(whole / 60);
  if (whole < 7200) return `${minutes} min`;
  if (whole < 172800) return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return `${Math.round(whole / 86400)} days`;
}

const DURATION_UNITS = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86400 };

/** Parse a duration such as "90s", "1h30m" or "1d", or a number of seconds. Return seconds, or NaN. */
export function parseDuration(text) {
  const withUnit = text.trim().replace(/^[\d.]+$/, "$&s");
  const parts = [...withUnit.matchAll(/([\d.]+)(ms|s|m|h|d)/gy)];
  if (!parts.length || parts.map(([part]) => part).join("") !== withUnit) return NaN;
  return parts.reduce((total, [, number, unit]) => total + Number(number) * DURATION_UNITS[unit], 0);
}

/** Format an RFC 3339 timestamp in the browser's time zone. */
export function formatTime(text) {
  if (!text) return "time unknown";
  const time = new Date(text);
  const today = time.toDateString() === new Date().toDateString();
  const options = today ? { timeStyle: "medium" } : { dateStyle: "medium", timeStyle: "medium" };
  return new Intl.DateTimeFormat(undefined, options).format(time);
}

export function ago(text) {
  const seconds = (Date.now() - new Date(text)) / 1000;
  return seconds < 1 ? "just now" : `${duration(seconds)} ago`;
}

/** Refer to a documentation page by its path in the repository, since nodes do not serve the docs. */
export const docsReference = (page) => `See the kvstore documentation: ${page}`;
