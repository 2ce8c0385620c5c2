// Reads the files that `quoratectl import` reads: exports, and the JSON of etcdctl or Consul, in lines or in any other
// layout. The rules for their formats are those of crates/ctl/src/commands/import/format.rs.

import { EMPTY, fromBase64, fromText, toBase64, toText } from "./bytes.js";
import { number } from "./format.js";

/** @typedef {{key: Uint8Array, value: Uint8Array, lease: string, lacksValue?: boolean, revision?: number}} Item */
/** @typedef {{object: Record<string, any>, isInList: boolean, hasValues: boolean}} Entry `hasValues` concerns its list. */

const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;
const EXPORT_FIELDS = ["key", "key64", "value", "value64", "lease"];
const UNCLEAR = "it is unclear whether the texts are in base64. Use quoratectl import with --format";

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
  /** @type {Entry[]} */
  const all = [];
  for (const [start, end] of topLevelValues(text)) {
    try {
      // A number of JavaScript cannot hold the id of a lease.
      const json = text.slice(start, end).replace(/"lease"\s*:\s*(-?\d+)/g, '"lease":{"id":"$1"}');
      for (const entry of entries(JSON.parse(json))) {
        all.push(entry);
        const read = readerOf(entry);
        if (read !== readerOf(all[0])) throw new Error(`it has other fields than the earlier ones, so ${UNCLEAR}`);
        const one = read(entry);
        found.set(toBase64(one.key), one);
      }
    } catch (error) {
      throw new Error(`Line ${number(text.slice(0, start).split("\n").length)} is not a line of an export: ${error.message}.`);
    }
  }
  if (all.length && isAmbiguous(all)) throw new Error(`The file cannot be imported here, because ${UNCLEAR}.`);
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

/**
 * @param {any} value
 * @returns {Entry[]}
 */
function entries(value, isInList = false, hasValues = false) {
  if (Array.isArray(value)) {
    // `--keys-only` omits all values. So if one key has a value, the omitted ones are empty.
    const hasAny = value.some((one) => typeof one?.value === "string");
    return value.flatMap((one) => entries(one, true, hasAny));
  }
  return value?.header ? entries(value.kvs ?? []) : [{ object: value ?? {}, isInList, hasValues }];
}

/** @param {Entry} entry */
function readerOf({ object }) {
  if (object.mod_revision !== undefined || object.create_revision !== undefined) return ofEtcdctl;
  return object.flags === undefined ? exported : ofConsul;
}

/**
 * Returns true if the texts suggest another format than the fields do.
 * @param {Entry[]} all
 */
function isAmbiguous(all) {
  const read = readerOf(all[0]);
  const keys = all.map(({ object }) => object.key);
  const values = all.map(({ object }) => object.value);
  if (read === ofEtcdctl) return !keys.some(looksEncoded);
  if (read === ofConsul || !values.every(isBase64)) return false;
  const arePlainLines = all.every(({ object, isInList }) => !isInList && Object.keys(object).every((label) => EXPORT_FIELDS.includes(label)));
  return arePlainLines ? looksEncoded(keys[0]) && keys.every(isBase64) : [...keys, ...values].some(looksEncoded);
}

/** @param {unknown} text */
function isBase64(text) {
  return typeof text === "string" && text.length % 4 === 0 && BASE64.test(text);
}

/**
 * Returns true if a text is unlikely to be valid base64 by chance: it has padding, or it encodes readable text.
 * @param {string} text
 */
function looksEncoded(text) {
  return isBase64(text) && (text.endsWith("=") || /^[\P{Cc}\s]+$/u.test(toText(fromBase64(text)) ?? ""));
}

/**
 * @param {Record<string, any>} object
 * @param {string} label
 */
function decoded(object, label) {
  if (!isBase64(object[label])) throw new Error(`it needs base64 in the field “${label}”`);
  return fromBase64(object[label]);
}

/**
 * Returns the bytes of a field in the format of an export.
 * @param {Record<string, any>} object
 * @param {string} label
 */
function fieldBytes(object, label) {
  if (typeof object[label] === "string") return fromText(object[label]);
  if (typeof object[`${label}64`] === "string") return decoded(object, `${label}64`);
  throw new Error(`it needs a text in the field “${label}”`);
}

/**
 * @param {Entry} entry
 * @returns {Item}
 */
function exported({ object }) {
  const lease = leaseId(object.lease?.id ?? `0x${object.lease || 0}`);
  return { key: fieldBytes(object, "key"), value: fieldBytes(object, "value"), lease };
}

/**
 * @param {Entry} entry
 * @returns {Item}
 */
function ofEtcdctl({ object, hasValues }) {
  const isOmitted = (object.value ?? null) === null;
  const lease = leaseId(object.lease?.id ?? object.lease ?? 0);
  return { key: decoded(object, "key"), value: isOmitted ? EMPTY : decoded(object, "value"), lease, lacksValue: isOmitted && !hasValues };
}

/**
 * @param {Entry} entry
 * @returns {Item}
 */
function ofConsul({ object }) {
  return { key: fieldBytes(object, "key"), value: object.value === null ? EMPTY : decoded(object, "value"), lease: "" };
}

/** Returns the decimal id, or an empty text for 0. */
function leaseId(text) {
  return String(BigInt.asIntN(64, BigInt(text)) || "");
}
