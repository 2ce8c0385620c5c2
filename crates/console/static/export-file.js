// Reads the files that `quoratectl import` reads: exports, and the JSON of etcdctl, in lines or in any other layout.

import { EMPTY, fromBase64, fromText, toBase64 } from "./bytes.js";
import { number } from "./format.js";

/** @typedef {{key: Uint8Array, value: Uint8Array, lease: string, lacksValue?: boolean, revision?: number}} Item */

/** A string, a bracket, or any other word. */
const TOKEN = /"[^"\\\n]*(?:\\.[^"\\\n]*)*"|[[\]{}]|[^\s"[\]{}]+|"/g;

/**
 * Returns the keys in a file. Of several entries for a key, the last one counts.
 * @param {Uint8Array} file
 * @returns {Item[]}
 */
export function readItems(file) {
  // PowerShell writes UTF-16.
  const text = new TextDecoder({ 0xff: "utf-16le", 0xfe: "utf-16be" }[file[0]] ?? "utf-8", { fatal: true }).decode(file);
  const found = new Map();
  for (const [start, end] of topLevelValues(text)) {
    try {
      // A number of JavaScript cannot hold the id of a lease.
      const json = text.slice(start, end).replace(/"lease"\s*:\s*(-?\d+)/g, '"lease":{"id":"$1"}');
      for (const one of items(JSON.parse(json))) found.set(toBase64(one.key), one);
    } catch (error) {
      throw new Error(`Line ${number(text.slice(0, start).split("\n").length)} is not a line of an export: ${error.message}.`);
    }
  }
  return [...found.values()];
}

/**
 * Yields the start and the end of each value.
 * @param {string} text
 */
function* topLevelValues(text) {
  let [start, depth] = [0, 0];
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (!depth) start = index;
    depth = Math.max(0, depth + Number(token === "{" || token === "[") - Number(token === "}" || token === "]"));
    if (!depth) yield [start, index + token.length];
  }
  if (depth) yield [start, text.length];
}

/** @returns {Item[]} */
function items(value) {
  if (Array.isArray(value)) {
    // `--keys-only` omits all values. So if one key has a value, the omitted ones are empty.
    const hasValues = value.some((one) => one?.value !== undefined);
    return value.flatMap(items).map((one) => ({ ...one, lacksValue: one.lacksValue && !hasValues }));
  }
  if (value?.header) return items(value.kvs ?? []);
  return [value?.mod_revision === undefined ? exported(value ?? {}) : ofEtcdctl(value)];
}

/** @returns {Item} */
function exported(object) {
  const [key, value] = ["key", "value"].map((label) => {
    if (typeof object[label] === "string") return fromText(object[label]);
    if (typeof object[`${label}64`] === "string") return fromBase64(object[`${label}64`]);
    throw new Error(`it needs a text in the field “${label}”`);
  });
  return { key, value, lease: typeof object.lease === "string" ? leaseId(`0x${object.lease || 0}`) : "" };
}

/** @returns {Item} */
function ofEtcdctl({ key, value, lease }) {
  return { key: fromBase64(key), value: value ? fromBase64(value) : EMPTY, lease: leaseId(lease?.id ?? lease ?? 0), lacksValue: value === undefined };
}

/** Returns the decimal id, or an empty text for 0. */
function leaseId(text) {
  return String(BigInt.asIntN(64, BigInt(text)) || "");
}
