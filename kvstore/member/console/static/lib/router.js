// Hash routing: #/SCREEN/KEY?name=value. Every route can be bookmarked and shared.

import { fromPath, pathOf } from "./bytes.js";

const FIRST = "overview";

export function link(screen, key = new Uint8Array(), parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value !== null && value !== undefined && value !== false && value !== "") query.set(name, value);
  }
  return `#/${screen}/${pathOf(key)}${query.size ? `?${query}` : ""}`;
}

/** Parse the current URL into a screen, a key as bytes, and query parameters. */
export function currentRoute() {
  const [path, ...query] = location.hash.slice(2).split("?");
  const cut = path.indexOf("/");
  return {
    screen: (cut < 0 ? path : path.slice(0, cut)) || FIRST,
    key: fromPath(cut < 0 ? "" : path.slice(cut + 1)),
    query: new URLSearchParams(query.join("?")),
  };
}

/** Navigate to a link. With `replace`, the Back button skips the current route. */
export function navigate(target, { replace = false } = {}) {
  if (replace) location.replace(target);
  else location.hash = target;
}

/** Return the URL of a member's console; undefined if the member has no HTTP client URL. */
export function consoleUrl({ client_urls: urls }, hash = "") {
  const url = urls.find((each) => /^https?:\/\//.test(each));
  return url && `${url}/ui/${hash}`;
}
