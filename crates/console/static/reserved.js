// The keys below `__quorate/`, which belong to the cluster. docs/formats/reserved-keys.md describes them.

import { ALL_KEYS, compare, equal, fromText, prefixEnd, startsWith } from "./bytes.js";

/** @import { KeyRange } from "./restore.js" */

const START = fromText("__quorate/");
const END = prefixEnd(START);
const LIMITS = fromText("__quorate/limits/");

/** @param {Uint8Array} key */
export function isReserved(key) {
  return startsWith(key, START);
}

/**
 * Returns true for a key that is only valid in its own store, so that a copy of the keys must omit it.
 * @param {Uint8Array} key
 */
export function isBoundToStore(key) {
  return isReserved(key) && !startsWith(key, LIMITS);
}

/**
 * Returns the parts of a range before and after the reserved keys. The range must have an end, or `ALL_KEYS` for none.
 * @param {KeyRange} range
 * @returns {KeyRange[]}
 */
export function outsideReserved({ key, rangeEnd }) {
  const endsAfter = (/** @type {Uint8Array} */ other) => equal(rangeEnd, ALL_KEYS) || compare(rangeEnd, other) > 0;
  const parts = [];
  if (compare(key, START) < 0) parts.push({ key, rangeEnd: endsAfter(START) ? START : rangeEnd });
  if (endsAfter(END)) parts.push({ key: compare(key, END) > 0 ? key : END, rangeEnd });
  return parts;
}
