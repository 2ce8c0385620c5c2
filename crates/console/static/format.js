// Numbers, sizes and names for people.

import { el } from "./dom.js";
import { nameParts } from "./bytes.js";

const integers = new Intl.NumberFormat("en");
const days = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

/** Returns a whole number with separators. */
export function number(value) {
  return integers.format(Number(value ?? 0));
}

/** Returns a number of bytes in the usual unit. */
export function size(bytes) {
  let value = Number(bytes ?? 0);
  for (const unit of ["B", "KiB", "MiB", "GiB"]) {
    if (value < 1000) return `${value < 10 && unit !== "B" ? value.toFixed(1) : Math.round(value)} ${unit}`;
    value /= 1024;
  }
  return `${value.toFixed(1)} TiB`;
}

/**
 * Returns the size of a value in a list of keys. The server only knows it approximately, because the stored bytes can include
 * a lease. So sizes below 1000 bytes, in which this would be visible, are omitted.
 */
export function entrySize(bytes) {
  return bytes < 1000 ? "" : size(bytes);
}

/** Returns a number with a noun, which has an `s` unless the number is one. */
export function count(value, noun) {
  return `${number(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;
}

/**
 * Returns how many entries of the log a member has not applied yet.
 * @param {{lag: number, status?: {leader?: string}}} member
 */
export function lagText({ lag: entries, status }) {
  // Without a leader, a member cannot know what it lacks.
  if (!Number(status.leader)) return "possibly behind";
  return entries > 0 ? `${number(entries)} ${entries === 1 ? "entry" : "entries"} behind` : "up to date";
}

/**
 * Units of time in seconds, each with the next smaller one.
 * @type {[number, string, number, string][]}
 */
const UNITS = [[86400, "days", 3600, "h"], [3600, "h", 60, "min"], [60, "min", 1, "s"]];

/** Returns a duration in seconds in the usual unit, with the rest in the next smaller one. */
export function duration(seconds) {
  const value = Math.max(0, Math.round(Number(seconds)));
  const found = UNITS.find(([unit]) => value >= 2 * unit);
  if (!found) return `${value} s`;
  const [unit, name, smaller, smallerName] = found;
  const rest = Math.floor((value % unit) / smaller);
  return `${Math.floor(value / unit)} ${name}${rest ? ` ${rest} ${smallerName}` : ""}`;
}

/**
 * Returns an element with a local time and its zone.
 * @param {number} millis
 */
export function moment(millis) {
  const date = new Date(millis);
  return el("time", { datetime: date.toISOString() }, date.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "long" }));
}

/**
 * Returns an element with a local time for a list. It has a date unless that is today.
 * @param {number} millis
 */
export function shortTime(millis) {
  const date = new Date(millis);
  const day = date.toDateString() === new Date().toDateString() ? "" : `${days.format(date)}, `;
  return el("time", { datetime: date.toISOString(), title: date.toString() }, day, date.toTimeString().slice(0, 8));
}

/** Returns an id as etcdctl prints it. */
export function hexId(id) {
  return BigInt.asUintN(64, BigInt(id ?? 0)).toString(16);
}

/** Returns a key, or a part of one, as nodes. Escape sequences have their own colour, and so have the searched words. */
export function name(bytes, words = []) {
  return nameParts(bytes).map(([text, isEscape]) =>
    // Each part keeps its own writing direction, so that it cannot change the order of the others.
    isEscape ? el("span", { class: "escape" }, text) : el("bdi", null, words.length ? marked(text, words) : text));
}

/** Returns the part of a key after a prefix. It is empty if a key has the name of a folder. */
export function nameBelow(key, prefix) {
  return key.length > prefix.length ? name(key.subarray(prefix.length)) : el("span", { class: "escape" }, "(empty name)");
}

function marked(text, words) {
  const pattern = words.map((word) => word.replace(/[^\p{L}\p{N}]/gu, "\\$&")).join("|");
  return text.split(new RegExp(`(${pattern})`, "i")).map((part, i) => (i % 2 ? el("mark", null, part) : part));
}
