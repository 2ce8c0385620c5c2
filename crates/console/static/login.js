// The dialogs that a call can need: the login, and the question before a change at another address.

import { button, el, field } from "./dom.js";
import { dialog } from "./dialog.js";
import { ApiError, call, errorText } from "./api.js";
import { setSession, user } from "./session.js";
import { loadRights } from "./rights.js";
import { repeat } from "./timer.js";

/** Time between two checks for missing members. */
const MISSING_MS = 3000;

/**
 * Opens the dialog. Fails if the user closes it.
 * @returns {Promise<void>}
 */
export function askForPassword() {
  return new Promise((resolve, reject) => {
    const name = el("input", { autocomplete: "username", value: user(), required: true, autofocus: true });
    const password = el("input", { type: "password", autocomplete: "current-password" });
    const keep = el("input", { type: "checkbox" });
    const problem = el("p", { class: "problem", role: "alert" });
    const missing = el("p", { class: "problem", role: "alert" });
    const stop = new AbortController();
    const box = dialog("Log in", {
      body: [
        el("p", null, "This cluster has authentication enabled. You can do what your roles permit."),
        field("User", name), field("Password", password),
        el("label", { class: "check" }, keep, "Stay logged in until this tab is closed"), problem, missing,
      ],
      actions: [button("Log in", null, { type: "submit", class: "primary" })],
      onsubmit: async () => {
        problem.textContent = "";
        try {
          const reply = await call("auth/authenticate", { name: name.value, password: password.value });
          setSession({ name: name.value, token: reply.token }, keep.checked);
          await loadRights();
          stop.abort();
          box.close();
          resolve();
        } catch (error) {
          problem.textContent = /authentication failed/.test(error.message)
            ? "The user name or the password is wrong." : errorText(error);
          password.select();
        }
      },
      onclose: () => {
        // Without its rejected token, the page does not ask again by itself.
        if (!stop.signal.aborted) setSession(null);
        stop.abort();
        reject(new ApiError(401, 16, "You are not logged in."));
      },
    });
    repeat(async () => {
      const { members = [] } = await call("doctor/missing", {}, { isBackground: true }).catch(() => ({}));
      const text = members.length ? `A login needs a leader, and there is none. This member has no connection to the members with the ids ${members.join(", ")}.` : "";
      // Screen readers announce the text each time when it is drawn.
      if (text !== missing.textContent) missing.textContent = text;
    }, MISSING_MS, stop.signal);
  });
}

/**
 * Asks the user whether changes may be sent to other URLs than the endpoints of `quoratectl console`.
 * @param {string[]} urls
 * @returns {Promise<boolean>}
 */
export function confirmUrls(urls) {
  return new Promise((resolve) => {
    const box = dialog("Send changes to another address?", {
      body: [
        el("p", null, "The endpoints of quoratectl console cannot serve this change. The cluster advertises these other addresses:"),
        el("ul", { class: "mono" }, urls.map((url) => el("li", null, url))),
        el("p", null, "If you reach the cluster through a tunnel, they can lead to another store on your computer or in your network."),
      ],
      actions: [button("Send changes there", () => { resolve(true); box.close(); }, { class: "danger" })],
      onclose: () => resolve(false),
    });
  });
}
