// The login. The token is in the memory of this page, or in the storage of this tab if the user wants to stay logged in.
// There is no cookie, so other sites cannot send requests with the rights of the user.

/** A proxy can serve the consoles of several clusters below different paths, which must not share a token. */
const STORAGE_KEY = `quorate${location.pathname}`;
/** The name and the token of the user, or `null`. */
let session = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "null");
/** The promise of the open dialog, which all calls without a valid token share. */
let login = null;
/** @type {() => Promise<void>} */
let askForPassword;

/** The user of `quoratectl console`, which adds its own credentials to all calls; otherwise `undefined`. */
let operator;

/** @param {string | undefined} name */
export function setOperator(name) {
  operator = name;
}

/** Returns the token of the user, or an empty text. */
export function token() {
  return session?.token ?? "";
}

/** Returns the name of the user, or an empty text. */
export function user() {
  return session?.name ?? operator ?? "";
}

/**
 * @param {{name: string, token: string} | null} next
 * @param {boolean} [isStored]
 */
export function setSession(next, isStored) {
  session = next;
  if (next && isStored) sessionStorage.setItem(STORAGE_KEY, JSON.stringify(next));
  else sessionStorage.removeItem(STORAGE_KEY);
  dispatchEvent(new Event("session"));
}

export function logOut() {
  setSession(null);
  location.reload();
}

export function isLoggingIn() {
  return login !== null;
}

/** Lets the user log in, unless another call has already replaced the rejected token. */
export function logIn(rejected = token()) {
  if (operator !== undefined) return Promise.reject(new Error("Start `quoratectl console` again, with --user or with a certificate."));
  if (token() && token() !== rejected) return Promise.resolve();
  login ??= askForPassword().finally(() => { login = null; });
  return login;
}

/**
 * Sets the function that asks the user to log in.
 * @param {() => Promise<void>} ask
 */
export function setLoginDialog(ask) {
  askForPassword = ask;
}
