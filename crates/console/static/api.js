// Calls of the server's API (docs/json.md), with the token of the user and errors that name a remedy.

import { logIn, token } from "./session.js";

/** @typedef {{member?: string, signal?: AbortSignal, timeout?: number, isBackground?: boolean, isUrgent?: boolean, confirmed?: string[]}} Options */

/** An error of a call. `remedy` says what the user can do, if that is known. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {number} code
   * @param {string} message
   */
  constructor(status, code, message) {
    super(message.replace(/^etcdserver: /, ""));
    this.status = status;
    this.code = code;
  }

  /** The member has no such method: it is etcd, or an older version. */
  get isMissing() {
    return this.status === 404 || this.code === 12;
  }

  /** The request is for a revision of the store that does not exist yet, or that a compaction has removed. */
  get isMissingRevision() {
    return /future revision|has been compacted/.test(this.message);
  }

  /** The member is running, although its error has the code for an unavailable one. */
  get isFromLearner() {
    return /not supported for learner/.test(this.message);
  }

  get needsLogin() {
    return this.code === 16 || /user name is empty|invalid auth token|revision of auth store is old/.test(this.message);
  }

  /** The outcome of a change with this error is unknown. */
  get mayHaveHappened() {
    return [CANCELED, DEADLINE_EXCEEDED, UNAVAILABLE].includes(this.code) && !/no leader|status 413/.test(this.message) && !this.isFromLearner;
  }

  get remedy() {
    const known = REMEDIES.find(([pattern]) => pattern.test(this.message));
    return known?.[1] ?? (this.status === 0 ? "Check that the member is running, then try again." : "");
  }
}

/** Codes of gRPC. The last one is for a member that is unreachable, has no leader, or is a learner. */
const [CANCELED, DEADLINE_EXCEEDED, UNAVAILABLE] = [1, 4, 14];

/** The time for the response to a call, unless its options have another one. */
const TIMEOUT_MS = 60_000;

/**
 * Ordinary calls at the same time. A browser has six connections for a host, and the calls for the members' states must
 * not wait for them.
 */
const CALLS_MAX = 3;

/** With this status, `quoratectl console` rejects a change that its endpoints cannot serve. */
const CONFIRMATION_REQUIRED = 428;

/** @type {[RegExp, string][]} */
const REMEDIES = [
  [/permission denied/, "Log in as another user, or ask an administrator for a role with this permission."],
  [/database space exceeded/, "Compact old revisions or delete keys, then disarm the alarm on the Cluster page."],
  [/has been compacted/, "Choose a newer revision."],
  [/future revision/, "Choose a revision that exists already."],
  [/no answer within|connection .*lost|certificate/, "Check that the member runs, and that this member can connect to its client URL."],
  [/leader changed/, "The members have elected another leader. Try again."],
  [/no leader|timed out/, "This needs a leader, and more than half of the members. The Cluster page shows which ones are missing."],
  [/too many requests/, "The cluster is overloaded. Try again later."],
  [/request is too large/, "Split the value, or raise --max-request-bytes on all members."],
  [/proxy .* 413/, "Raise its limit for the size of requests: client_max_body_size in nginx."],
  [/proxy .* 50[234]/, "Check that the member is running, then try again."],
  [/not leader/, "That member has stopped being the leader. Try again."],
  [/not supported for learner/, "This member is a learner. Open the console of a voting member."],
  [/can only promote a learner member which is in sync/, "Wait until the learner has caught up."],
  [/too many operations/, "Choose a smaller range, or raise --max-txn-ops on all members."],
];

/** Returns any error as sentences, with its remedy. */
export function errorText(error) {
  if (!(error instanceof ApiError)) {
    // The console's own errors are sentences. Those of the browser have other names.
    if (error?.name === "Error") return error.message;
    console.error(error);
    return "The console has failed unexpectedly. Load the page again.";
  }
  if (error.needsLogin) return "You are not logged in.";
  if (error.isMissing) return "This member runs etcd or an older version, which cannot do this. Choose a member with a current Quorate.";
  if (/invalid value for/.test(error.message)) return "A number is invalid. Enter a whole number with at most 18 digits.";
  if (error.message.startsWith("proto:")) return "The member cannot read this request. Load the page again.";
  const sentence = /^\p{Lu}/u.test(error.message) ? error.message : `The member reports: ${error.message}`;
  return `${sentence}${sentence.endsWith(".") ? "" : "."} ${error.remedy}`.trim();
}

let runningCalls = 0;
/** @type {(() => void)[]} */
const waitingCalls = [];

/**
 * Runs a request when fewer than `CALLS_MAX` others run.
 * @param {() => Promise<Response>} request
 */
async function inTurn(request) {
  if (runningCalls < CALLS_MAX) runningCalls += 1;
  else await new Promise((resolve) => { waitingCalls.push(() => resolve(null)); });
  try {
    return await request();
  } finally {
    if (waitingCalls.length) waitingCalls.shift()();
    else runningCalls -= 1;
  }
}

/**
 * Sends a request. Options: `member` is the id of another member that executes the call, `timeout` is the time for the
 * response in milliseconds, and `signal` stops the call. Calls with `isBackground` ask for a login only if the member
 * rejects an earlier one. Calls with `isUrgent` do not wait for others. `confirmed` has the URLs at which the user permits
 * changes. A text as `body` is sent as it is.
 * @param {string} path
 * @param {object | string} [body]
 * @param {Options} [options]
 * @returns {Promise<Response>}
 */
async function send(path, body, options = {}) {
  const { member, signal, timeout, isBackground, isUrgent, confirmed } = options;
  const headers = { "Content-Type": "application/json", "X-Quorate-Console": "1" };
  const sentToken = token();
  if (sentToken) headers.Authorization = sentToken;
  if (member) headers["X-Quorate-Member"] = member;
  if (confirmed) headers["X-Quorate-Confirmed"] = confirmed.join();
  const text = typeof body === "string" ? body : JSON.stringify(body ?? {});
  // The address is relative, because a proxy can serve the console below a path.
  const request = () => fetch(`v3/${path}`, { method: "POST", headers, body: text, signal: limited(signal, timeout) });
  const response = await (isUrgent || member ? request() : inTurn(request)).catch((error) => { throw disconnected(error); });
  if (response.ok) return response;
  if (response.status === CONFIRMATION_REQUIRED && !isBackground) {
    const { urls } = await response.clone().json();
    if (await confirmUrls(urls)) return send(path, body, { ...options, confirmed: urls });
  }
  const error = await readError(response);
  if (!error.needsLogin || (isBackground && !sentToken) || path === "auth/authenticate") throw error;
  await logIn(sentToken);
  return send(path, body, options);
}

/** @type {(urls: string[]) => Promise<boolean>} */
let confirmUrls;

/**
 * Sets the function that asks whether changes may be sent to other URLs than the endpoints of `quoratectl console`.
 * @param {(urls: string[]) => Promise<boolean>} ask
 */
export function setUrlsDialog(ask) {
  confirmUrls = ask;
}

/** Returns a signal that is aborted by `signal`, or after a time in milliseconds. Both are optional. */
function limited(signal, timeout) {
  return AbortSignal.any([signal, timeout && AbortSignal.timeout(timeout)].filter(Boolean));
}

/** Returns the error for a lost connection, unless the page has stopped the call. */
function disconnected(error) {
  if (isAborted(error)) return error;
  return new ApiError(0, UNAVAILABLE, "The member does not respond.");
}

async function readError(response) {
  // A member never sends its errors as HTML.
  if (response.headers.get("Content-Type")?.startsWith("text/html")) {
    return new ApiError(response.status, UNAVAILABLE, `A proxy has responded with status ${response.status}.`);
  }
  const text = await response.text().catch(() => "");
  try {
    const parsed = JSON.parse(text);
    const { code, message } = parsed.error?.message ? parsed.error : parsed;
    return new ApiError(response.status, code, message ?? text);
  } catch {
    return new ApiError(response.status, 0, text.trim() || `The member responded with status ${response.status}.`);
  }
}

/**
 * Calls a method. The options are those of `send`.
 * @param {string} path
 * @param {object | string} [body]
 * @param {Options} [options]
 */
export async function call(path, body, options) {
  const response = await send(path, body, { timeout: TIMEOUT_MS, ...options });
  return response.json().catch((error) => { throw disconnected(error); });
}

/**
 * Calls a method with a stream of responses.
 * @param {string} path
 * @param {object} [body]
 * @param {Options} [options]
 */
export async function* stream(path, body, options) {
  const response = await send(path, body, { ...options, timeout: 0 });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = [];
  try {
    for (;;) {
      const { value, done } = await reader.read().catch((error) => { throw disconnected(error); });
      if (done) return;
      const lines = value.split("\n");
      // A line can have several megabytes, so its parts are joined only once.
      rest.push(lines[0]);
      if (lines.length === 1) continue;
      yield parseLine(rest.join(""));
      for (const line of lines.slice(1, -1)) yield parseLine(line);
      rest = [lines.at(-1)];
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

function parseLine(line) {
  const { result, error } = JSON.parse(line);
  if (error) throw new ApiError(200, error.code ?? error.grpc_code, error.message);
  return result;
}

/** Returns true if an error only means that the user has left the page or changed a search. */
export function isAborted(error) {
  return error?.name === "AbortError";
}
