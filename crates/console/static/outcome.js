// A change without a response may have happened. The dialog says so, and then finds out.

import { el, fill } from "./dom.js";
import { problem } from "./dialog.js";
import { errorText } from "./api.js";
import { pause } from "./timer.js";

/** The pause between two checks, and the time for one. */
const [CHECK_MS, TIMEOUT_MS] = [1000, 10_000];

/** Returns the text for the error of a change. */
export function changeErrorText(error) {
  return error.mayHaveHappened ? `The member has not confirmed this change, but it may have happened. ${errorText(error)}` : errorText(error);
}

/** Returns the nodes for the error of a change. */
export function changeProblem(error, retry) {
  return problem(new Error(changeErrorText(error)), retry);
}

/**
 * Shows the error of a change in `place`. If the change may have happened, repeats `finishIfDone` until it returns true. That
 * function reads the store, and reports the success if it finds the change.
 * @param {HTMLElement} place
 * @param {any} error
 * @param {(options: import("./api.js").Options) => Promise<boolean>} finishIfDone
 */
export async function showFailure(place, error, finishIfDone) {
  const state = el("p", { role: "status" }, "Checking whether it has happened …");
  fill(place, changeProblem(error), error.mayHaveHappened && state);
  if (!error.mayHaveHappened) return;
  // The first answer is also needed after the dialog is closed, because the report has the button for an undo.
  for (let isKnown = false; state.isConnected || !isKnown;) {
    const isDone = await finishIfDone({ isBackground: true, timeout: TIMEOUT_MS }).catch(() => null);
    if (isDone) return;
    if (isDone === false && !isKnown) state.textContent = "So far, it has not happened. You can try again.";
    isKnown ||= isDone === false;
    await pause(CHECK_MS);
  }
}
