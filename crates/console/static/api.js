// Calls of the server's API (docs/json.md), with the token of the user and errors that name a remedy.

import { dialog } from "./dialog.js";
import { button, el } from "./dom.js";
import { logIn, token } from "./session.js";

/** @typedef {{member?: string, signal?: AbortSignal, timeout?: number, isBackground?: boolean, confirmed?: string[]}} Options */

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
    return this.code === 16 || /user name is empty|invalid auth token/.test(this.message);
  }

  get remedy() {
    const known = REMEDIES.find(([pattern]) => pattern.test(this.message));
    return known?.[1] ?? (this.status === 0 ? "Check that the member is running, then try again." : "");
  }
}

/** The code of gRPC for a member that is unreachable, has no leader, or is a learner. */
const UNAVAILABLE = 14;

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
  [/not leader/, "Another member became the leader. Refresh the page and try again."],
  [/not supported for learner/, "This member is a learner. Open the console of a voting member."],
  [/can only promote a learner member which is in sync/, "Wait until the learner has caught up."],
  [/too many operations/, "Choose a smaller range, or raise --max-txn-ops on all members."],
];

/**
 * Sends a request. Options: `member` is the id of another member that executes the call, `timeout` is the time for the
 * response in milliseconds, and `signal` stops the call. Calls with `isBackground` never ask the user to log in.
 * `confirmed` has the URLs at which the user permits changes.
 * @param {string} path
 * @param {object} [body]
 * @param {Options} [options]
 * @returns {Promise<Response>}
 */
async function send(path, body, options = {}) {
  const { member, signal, timeout, isBackground, confirmed } = options;
  const headers = { "Content-Type": "application/json", "X-Quorate-Console": "1" };
  const sentToken = token();
  if (sentToken) headers.Authorization = sentToken;
  if (member) headers["X-Quorate-Member"] = member;
  if (confirmed) headers["X-Quorate-Confirmed"] = confirmed.join();
  let response;
  try {
    // The address is relative, because a proxy can serve the console below a path.
    response = await fetch(`v3/${path}`, { method: "POST", headers, body: JSON.stringify(body ?? {}), signal: limited(signal, timeout) });
  } catch (error) {
    throw disconnected(error);
  }
  if (response.ok) return response;
  if (response.status === CONFIRMATION_REQUIRED && !isBackground) {
    const { urls } = await response.clone().json();
    if (await confirmUrls(urls)) return send(path, body, { ...options, confirmed: urls });
  }
  const error = await readError(response);
  if (error.code === UNAVAILABLE && !error.isFromLearner) dispatchEvent(new Event("unavailable"));
  if (!error.needsLogin || isBackground || path === "auth/authenticate") throw error;
  await logIn(sentToken);
  return send(path, body, options);
}

/**
 * Asks the user whether changes may be sent to other URLs than the endpoints of `quoratectl console`.
 * @param {string[]} urls
 * @returns {Promise<boolean>}
 */
function confirmUrls(urls) {
  return new Promise((resolve) => {
    const box = dialog("Send changes to another address?", {
      body: [
        el("p", null, "The endpoints of quoratectl console cannot serve this change. The cluster advertises these other addresses:"),
        el("ul", { class: "mono" }, urls.map((url) => el("li", null, url))),
        el("p", null, "If you reach the cluster through a tunnel, they can lead to another store on your computer or in your network."),
      ],
      actions: [button("Send changes there", () => { resolve(true); box.close(); })],
      onclose: () => resolve(false),
    });
  });
}

/** Returns a signal that is aborted by `signal`, or after a time in milliseconds. Both are optional. */
function limited(signal, timeout) {
  return AbortSignal.any([signal, timeout && AbortSignal.timeout(timeout)].filter(Boolean));
}

/** Returns the error for a lost connection, unless the page has stopped the call. */
function disconnected(error) {
  if (isAborted(error)) return error;
  dispatchEvent(new Event("unavailable"));
  return new ApiError(0, UNAVAILABLE, "The member does not respond.");
}

async function readError(response) {
  // A member never sends its errors as HTML.
  if (response.headers.get("Content-Type")?.startsWith("text/html")) {
    return new ApiError(response.status, UNAVAILABLE, `A proxy has responded with status ${response.status}.`);
  }
  const text = await response.text();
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
 * @param {object} [body]
 * @param {Options} [options]
 */
export async function call(path, body, options) {
  const response = await send(path, body, options);
  return response.json().catch((error) => { throw disconnected(error); });
}

/**
 * Calls a method with a stream of responses.
 * @param {string} path
 * @param {object} [body]
 * @param {Options} [options]
 */
export async function* stream(path, body, options) {
  const response = await send(path, body, options);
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
