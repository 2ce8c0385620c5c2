// Names the keys that an import, or the deletion or the restoration of a folder leaves out.

import { el } from "./dom.js";
import { dialog, keyList } from "./dialog.js";

/** @typedef {{keys: Uint8Array[], count: number}} Keys The first keys, and the number of all. */
/** @typedef {{locks?: Keys, busy?: Keys, expired?: Keys, missing?: Keys, reserved?: Keys}} LeftOut */

const REASONS = {
  locks: "Left out, because they can be locks",
  busy: "Left out, because another client has just changed them",
  expired: "Left out, because their leases have ended",
  missing: "Left out, because their leases do not exist here",
  reserved: "Left out, because they belong to the cluster",
};

/**
 * Returns a list of keys for each reason that has any.
 * @param {LeftOut} leftOut
 */
export function leftOutLists(leftOut) {
  return Object.entries(leftOut).filter(([, all]) => all.count > 0)
    .map(([reason, all]) => [el("p", null, `${REASONS[reason]}:`), keyList(REASONS[reason], all.keys, all.count)]);
}

/**
 * Opens a dialog with the keys that a finished action has left out, if there are any.
 * @param {LeftOut} leftOut
 */
export function reportLeftOut(leftOut) {
  const body = leftOutLists(leftOut);
  if (body.length) dialog("Done, except for these keys", { body, closeText: "Close" });
}
