// The browser's part of `kvstore login`. See console/command_login.py for the flow.

import { fill, h } from "../lib/dom.js";
import { session } from "../lib/session.js";
import { copyButton } from "./copy_as.js";
import { attempt } from "./notice.js";
import { finishSignIn, start } from "./sign_in.js";

/** @typedef {{challenge: string, port: number}} Command */

/**
 * Ask the person to sign in for the command that opened this page, or hand it its code after the provider's response.
 * @param {HTMLElement} heading
 * @param {HTMLElement} view
 */
export async function logInCommand(heading, view) {
  fill(heading, "Log in from the command line");
  const query = new URLSearchParams(location.search);
  const challenge = query.get("login");
  if (challenge !== null) offer(view, { challenge, port: Number(query.get("port")) });
  else deliver(view, await finishSignIn());
}

/**
 * @param {HTMLElement} view
 * @param {Command} command
 */
function offer(view, command) {
  const failure = h("div");
  const { sign_in_issuers: issuers } = /** @type {{sign_in_issuers: string[]}} */ (/** @type {unknown} */ (session.current));
  // Only a click starts the sign-in, because the provider may complete it without a prompt.
  const buttons = issuers.map((issuer) => {
    const click = () => attempt(failure, () => start(issuer, { command }));
    return h("p", {}, h("button.primary", { type: "button", on: { click } }, `Sign in with ${issuer}`));
  });
  const warning = "Continue only if you ran 'kvstore login' yourself just now. That terminal will act as you for 12 hours.";
  fill(view, h("p", {}, buttons.length ? warning : "This cluster has no single sign-on. Run 'kvstore login NAME' with a user's name."), buttons, failure);
}

/**
 * @param {HTMLElement} view
 * @param {{code: string, user: string, command: Command}} result
 */
function deliver(view, { code, user, command: { challenge, port } }) {
  if (port) {
    location.replace(`http://127.0.0.1:${port}/?${new URLSearchParams({ code, challenge })}`);
    return;
  }
  fill(
    view,
    h("p", {}, `Paste this code into your terminal to log in as ${user}. Never give it to anyone who asks for it.`),
    h("p", {}, h("code", {}, code), " ", copyButton(code)),
  );
}
