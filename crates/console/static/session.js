// The login. The token is in the memory of this page, or in the storage of this tab if the user wants to stay logged in.
// There is no cookie, so other sites cannot send requests with the rights of the user.

import { button, el, field } from "./dom.js";
import { dialog } from "./dialog.js";
import { ApiError, call } from "./api.js";

/** A proxy can serve the consoles of several clusters below different paths, which must not share a token. */
const STORAGE_KEY = `quorate${location.pathname}`;
/** The name and the token of the user, or `null`. */
let session = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "null");
/** The promise of the open dialog, which all calls without a valid token share. */
let login = null;

/** Returns the token of the user, or an empty text. */
export function token() {
  return session?.token ?? "";
}

/** Returns the name of the user, or an empty text. */
export function user() {
  return session?.name ?? "";
}

function setSession(next, isStored) {
  session = next;
  if (next && isStored) sessionStorage.setItem(STORAGE_KEY, JSON.stringify(next));
  else sessionStorage.removeItem(STORAGE_KEY);
  dispatchEvent(new Event("session"));
}

export function logOut() {
  setSession(null);
  location.reload();
}

/** Lets the user log in, unless another call has already replaced the rejected token. */
export function logIn(rejected = token()) {
  if (token() !== rejected) return Promise.resolve();
  login ??= askForPassword().finally(() => { login = null; });
  return login;
}

function askForPassword() {
  return new Promise((resolve, reject) => {
    const name = el("input", { autocomplete: "username", value: user(), required: true, autofocus: true });
    const password = el("input", { type: "password", autocomplete: "current-password" });
    const keep = el("input", { type: "checkbox" });
    const problem = el("p", { class: "problem", role: "alert" });
    const box = dialog("Log in", {
      body: [
        el("p", null, "This cluster has authentication enabled. You can do what your roles permit."),
        field("User", name), field("Password", password),
        el("label", { class: "check" }, keep, "Stay logged in until this tab is closed"), problem,
      ],
      actions: [button("Log in", null, { type: "submit", class: "primary" })],
      onsubmit: async () => {
        problem.textContent = "";
        try {
          const reply = await call("auth/authenticate", { name: name.value, password: password.value });
          setSession({ name: name.value, token: reply.token }, keep.checked);
          box.close();
          resolve();
        } catch (error) {
          problem.textContent = /authentication failed/.test(error.message)
            ? "The user name or the password is wrong." : `${error.message} ${error.remedy ?? ""}`;
          password.select();
        }
      },
      onclose: () => reject(new ApiError(401, 16, "You are not logged in.")),
    });
  });
}
