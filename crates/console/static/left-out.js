// Names the keys that the deletion or the restoration of a folder leaves out.

import { el } from "./dom.js";
import { dialog } from "./dialog.js";
import { count, name } from "./format.js";

/** @typedef {{keys: Uint8Array[], count: number}} Keys The first keys, and the number of all. */
/** @typedef {{locks?: Keys, busy?: Keys, expired?: Keys}} LeftOut */

const REASONS = {
  locks: "Left out, because they can be locks",
  busy: "Left out, because another client has just changed them",
  expired: "Left out, because their leases have ended",
};

/** Keys that are named for each reason. */
const SHOWN_MAX = 100;

/**
 * Returns a list of keys for each reason that has any.
 * @param {LeftOut} leftOut
 */
export function leftOutLists(leftOut) {
  return Object.entries(leftOut).filter(([, all]) => all.count > 0).map(([reason, all]) => {
    const shown = all.keys.slice(0, SHOWN_MAX);
    return [
      el("p", null, `${REASONS[reason]}:`),
      el("ul", { class: "key-list", tabindex: 0, "aria-label": REASONS[reason] }, shown.map((key) => el("li", null, name(key)))),
      all.count > shown.length && el("p", null, `… and ${count(all.count - shown.length, "other key")}`),
    ];
  });
}

/**
 * Opens a dialog with the keys that a finished action has left out, if there are any.
 * @param {LeftOut} leftOut
 */
export function reportLeftOut(leftOut) {
  const body = leftOutLists(leftOut);
  if (body.length) dialog("Done, except for these keys", { body, closeText: "Close" });
}
