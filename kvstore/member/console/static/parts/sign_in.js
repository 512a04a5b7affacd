// Single sign-on: the login dialog's buttons, and the return from the provider. See console/sign_in.py for the flow.

import { h } from "../lib/dom.js";
import { fetchJson } from "../lib/http.js";
import { readSession, session } from "../lib/session.js";
import { attempt } from "./notice.js";

/** The session storage item that keeps the screen while the tab is at the provider. */
const PLACE = "kvstore-place";
const CHANNEL = "kvstore-signed-in";

const post = (issuer, json) => fetchJson("POST", `/ui/signin/${encodeURIComponent(issuer)}`, { json, isLogin: true });

/** Go to the provider. */
export async function start(issuer, json = {}) {
  const { url } = await post(issuer, json);
  try {
    sessionStorage.setItem(PLACE, location.hash);
  } catch {
    // The browser blocks storage, so the console opens on its first screen.
  }
  location.assign(url);
}

function takePlace() {
  try {
    const place = sessionStorage.getItem(PLACE) ?? "";
    sessionStorage.removeItem(PLACE);
    return place;
  } catch {
    return "";
  }
}

const { signin: requested, ...response } = Object.fromEntries(new URLSearchParams(location.search));
const isReturn = "state" in response;
/** Whether `kvstore login` opened this page, or the provider is responding to its sign-in. */
export const isForCommand = "login" in response || Boolean(requested && response.state?.startsWith("cli."));
// Keep the code out of the browser's history, and keep a reload from signing in again.
if (requested) history.replaceState(null, "", location.pathname + (isReturn ? takePlace() : location.hash));

/** Send the provider's response to the member. */
export const finishSignIn = () => post(requested, response);

/** Start or finish the sign-in that the page was opened for, if any. Return whether the person is now signed in. */
export async function resumeSignIn() {
  if (!requested) return false;
  if (!isReturn) {
    await start(requested);
    return false;
  }
  session.current = await finishSignIn();
  new BroadcastChannel(CHANNEL).postMessage(null);
  return true;
}

/** Return a button per issuer. With `keepsPage`, the sign-in runs in a new tab, so that unsaved input survives. */
export function signInButtons(failure, keepsPage) {
  return (session.current.sign_in_issuers ?? []).map((issuer) => {
    const click = () => {
      if (keepsPage) window.open(`?${new URLSearchParams({ signin: issuer })}`, "_blank", "noopener");
      else attempt(failure, () => start(issuer));
    };
    return h("p", {}, h("button.primary", { type: "button", on: { click } }, `Sign in with ${issuer}`));
  });
}

/** Call `then` when another tab has signed in. Return a function that stops listening. */
export function onSignInElsewhere(then) {
  const channel = new BroadcastChannel(CHANNEL);
  channel.onmessage = async () => {
    if ((await readSession()).user) then();
  };
  return () => channel.close();
}
