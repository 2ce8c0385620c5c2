// Keeps the parts of a page up to date. Each part is read again and again, also after an error. While one of them is
// not current, a message above the page says why, and the page is grey.

import { button, el, update } from "./dom.js";
import { ApiError, errorText, isAborted } from "./api.js";
import { shortTime } from "./format.js";
import { isLoggingIn } from "./session.js";
import { pause } from "./timer.js";

/** @typedef {{readAt: number, error: Error | null, wake: (isBackground: boolean) => void}} Part */

/** The usual pause between two reads, the time after which a read is late, and the time after which a call fails. */
const [PAUSE_MS, PATIENCE_MS, TIMEOUT_MS] = [3000, 5000, 15_000];
/** The pause after a costly read is this multiple of its time, up to a limit. */
const [COST_FACTOR, PAUSE_MAX_MS] = [10, 30_000];

const LATE = new ApiError(0, 0, "The member does not respond.");

/** @type {Set<Part>} */
const parts = new Set();

/** The message about the parts that are not current. */
export const staleNotice = el("div", { id: "stale", class: "problem", role: "alert" });

/**
 * Calls `refresh` with the options for its calls, until `signal` is aborted. Only the first read and those that the user
 * requests ask for a login. `onstale` is called when a read fails or is late. Returns a function that requests a read.
 * @param {(options: import("./api.js").Options) => Promise<unknown>} refresh
 * @param {{signal?: AbortSignal, every?: number, patience?: number, isCostly?: boolean, onstale?: (error: any) => void}} options
 * @returns {(isBackground?: boolean) => void}
 */
export function live(refresh, { signal, every = PAUSE_MS, patience = PATIENCE_MS, isCostly = false, onstale }) {
  /** The next read, if one is requested. */
  let request = { isBackground: false };
  let endPause = () => {};
  const wake = (isBackground = false) => {
    request = { isBackground: isBackground && (request?.isBackground ?? true) };
    endPause();
  };
  /** @type {Part} */
  const part = { readAt: 0, error: null, wake };

  function report(error) {
    if (signal?.aborted) return;
    part.error = error;
    if (error) onstale?.(error);
    else part.readAt = Date.now();
    draw();
  }

  /** Returns the pause until the next read. */
  async function read() {
    const options = { signal, isBackground: request?.isBackground ?? true, timeout: TIMEOUT_MS };
    request = null;
    const start = performance.now();
    const late = setTimeout(() => !part.error && !isLoggingIn() && report(LATE), patience);
    try {
      await refresh(options);
      report(null);
      return isCostly ? Math.max(every, Math.min(PAUSE_MAX_MS, COST_FACTOR * (performance.now() - start))) : every;
    } catch (error) {
      if (!isAborted(error)) report(error);
      return PAUSE_MS;
    } finally {
      clearTimeout(late);
    }
  }

  async function run() {
    parts.add(part);
    signal?.addEventListener("abort", () => {
      parts.delete(part);
      draw();
    });
    while (!signal?.aborted) {
      const time = await read();
      if (request) continue;
      await new Promise((resolve) => {
        endPause = () => resolve(null);
        pause(time, signal).then(resolve, resolve);
      });
    }
  }

  // The caller can use the returned function in `refresh`.
  queueMicrotask(() => !signal?.aborted && run());
  return wake;
}

/** Reads all parts of the page at once. */
export function refreshAll() {
  for (const part of parts) part.wake(false);
}

// After a login, no part waits for the end of its pause.
addEventListener("session", () => parts.forEach((part) => part.wake(true)));

function draw() {
  const failed = [...parts].filter(({ error }) => error);
  const oldest = Math.min(...failed.map(({ readAt }) => readAt || Infinity));
  const main = document.getElementById("main");
  main.toggleAttribute("data-failed", failed.length > 0);
  main.toggleAttribute("data-stale", oldest < Infinity);
  const error = failed.find((part) => part.error !== LATE)?.error ?? failed[0]?.error;
  update(staleNotice, error && [
    oldest < Infinity && el("strong", null, "Not up to date since ", shortTime(oldest), ". "),
    errorText(error), button("Try again", refreshAll, { "data-action": "retry" }),
  ]);
}
