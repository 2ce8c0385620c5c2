// Deletes keys. The user first sees which keys, and can undo the deletion afterwards.

import { button, el, fill } from "./dom.js";
import { LISTED_KEYS_MAX, dialog, keyList, notify, problem, typedConfirmation } from "./dialog.js";
import { ALL_KEYS, EMPTY, compare, concat, equal, folderLength, nameText, prefixEnd, toBase64, toText } from "./bytes.js";
import { call } from "./api.js";
import { command, commandLine, prefixCommand } from "./command.js";
import { count, name, size } from "./format.js";
import { keysChanged, keyValue, lastState } from "./explore.js";
import { isLockKey } from "./lease.js";
import { showFailure } from "./outcome.js";
import { leftOutLists, reportLeftOut } from "./left-out.js";
import { isReserved, outsideReserved } from "./reserved.js";
import { rangeText, undoDeletion } from "./restore.js";

/** @import { KeyRange } from "./restore.js" */
/**
 * @typedef {object} Progress The result of a deletion so far.
 * @property {number} deleted
 * @property {number[]} revisions The revisions of the transactions that have deleted keys.
 * @property {Uint8Array[]} busy The keys that were left out because they have changed.
 */

/** Names that are read with one request in the search for locks. */
const PAGE_KEYS = 2000;
/** Ranges in a transaction. Members accept 128 operations by default. */
const RANGES_MAX = 50;

/** @param {{key: Uint8Array, revision: number, bytes: number}} kv */
export function removeKey(kv) {
  confirmDeletion({
    title: "Delete key", range: { key: kv.key, rangeEnd: EMPTY }, since: kv.revision, locks: [], first: kv.key,
    body: el("p", null, el("strong", { class: "mono" }, name(kv.key)), ` has a value of ${size(kv.bytes)}.`),
    command: command("del", [kv.key]), question: "Delete",
  });
}

/**
 * Lists the keys with a prefix, and deletes those that are no locks and have not changed since. Reserved keys stay,
 * unless the prefix names them.
 * @param {Uint8Array} prefix
 */
export async function removePrefix(prefix) {
  const range = { key: prefix.length ? prefix : ALL_KEYS, rangeEnd: prefixEnd(prefix) };
  const { total, revision: since, keys } = await listDeletable(range, { limit: LISTED_KEYS_MAX });
  const locks = await findLocks(range, since);
  const question = locks.length ? "Delete keys" : `Delete ${count(total, "key")}`;
  confirmDeletion({
    title: question, question, range, since, locks, command: prefixCommand("del", prefix),
    first: keys.find((key) => !locks.some((lock) => equal(lock, key))) ?? keys[0],
    body: [
      el("p", null, "These are all keys", prefix.length > 0 && [" that start with ", el("strong", { class: "mono" }, name(prefix))], ":"),
      keyList("Keys to delete", keys, total),
      typedConfirmation(total, nameText(prefix) || "all keys"),
    ],
  });
}

/**
 * Returns the parts of a range that its deletion may change.
 * @param {KeyRange} range
 * @param {KeyRange[]} parts
 */
function deletable(range, parts = [range]) {
  return !range.rangeEnd.length || isReserved(range.key) ? parts : parts.flatMap(outsideReserved);
}

/**
 * Returns the first keys that the deletion of a range may change, their total number, and the revision of the read.
 * @param {KeyRange} range
 * @param {{limit: number, max_mod_revision?: number}} filter
 * @param {import("./api.js").Options} [options]
 */
async function listDeletable(range, filter, options) {
  /** @type {Uint8Array[]} */
  const keys = [];
  let total = 0;
  let revision = 0;
  for (const part of deletable(range)) {
    const reply = await call("kv/range", { ...fields(part), ...filter, keys_only: true, revision }, options);
    revision ||= Number(reply.header.revision);
    total += Number(reply.count ?? 0);
    keys.push(...names(reply));
  }
  return { keys: keys.slice(0, filter.limit), total, revision };
}

/**
 * Opens the dialog. `since` is the revision at which the user sees the keys, and `first` the first one to delete.
 * @param {{title: string, question: string, range: KeyRange, since: number, locks: Uint8Array[], first?: Uint8Array, body: unknown, command: string}} deletion
 */
function confirmDeletion({ title, question, range, since, locks, first, body, command: text }) {
  const errors = el("div");
  const isRange = range.rangeEnd.length > 0;
  const lockList = el("div", null, leftOutLists({ locks: { keys: locks, count: locks.length } }));
  const includeAll = el("input", { type: "checkbox", onchange: () => { lockList.hidden = includeAll.checked; } });
  const choice = el("label", { class: "check" }, includeAll,
    isRange ? "Also delete locks and keys that change, as this command does" : "Delete it anyway");
  /** @type {Progress} */
  const progress = { deleted: 0, revisions: [], busy: [] };
  /** Whether an attempt may have deleted keys without a response. */
  let isUncertain = false;

  /**
   * Ends the dialog and returns true if the keys are gone after such an attempt. The history has the revision for the undo.
   * @param {import("./api.js").Options} [options]
   */
  async function finishIfDeleted(options) {
    const kept = includeAll.checked ? 0 : locks.length;
    const { keys: remaining } = await listDeletable(range, { max_mod_revision: since, limit: kept + 1 }, options);
    const last = remaining.length <= kept && first && await lastState(first, options);
    if (!last) return false;
    box.close();
    const revisions = [...new Set([last.until + 1, ...progress.revisions])].sort((a, b) => a - b);
    notify(`Deleted ${isRange ? "the keys" : nameText(range.key)}`, { text: "Undo", run: () => undoDeletion(range, revisions) });
    keysChanged();
    return true;
  }

  const box = dialog(title, {
    body: [body, lockList, isRange && choice, commandLine(text), errors],
    actions: [button(question, null, { type: "submit", class: "danger" })],
    onsubmit: async () => {
      progress.busy = [];
      fill(errors);
      try {
        if (includeAll.checked) await deleteUnchanged(deletable(range), Number.MAX_SAFE_INTEGER - 1, progress);
        else await deleteUnchanged(deletable(range, without(range, locks)), since, progress);
        if (isUncertain && await finishIfDeleted()) return;
      } catch (error) {
        isUncertain ||= error.mayHaveHappened;
        showFailure(errors, error, finishIfDeleted);
        if (progress.deleted) errors.append(el("p", null, `Deleted ${count(progress.deleted, "key")} before this error.`));
        return;
      }
      const { deleted, revisions, busy } = progress;
      if (!isRange && busy.length) {
        fill(errors, problem(new Error("A key has changed since you opened this dialog. Close it and look at the key again.")), choice);
        return;
      }
      box.close();
      reportLeftOut({ busy: { keys: busy, count: busy.length } });
      if (deleted) notify(`Deleted ${rangeText(deleted, range)}`, { text: "Undo", run: () => undoDeletion(range, revisions) });
      else notify(busy.length || locks.length ? "No key was deleted." : "Another client has already deleted this.");
      keysChanged();
    },
  });
}

/**
 * Deletes the keys in ranges, except for those that have changed after a revision. A range with such keys is split at them.
 * @param {KeyRange[]} ranges
 * @param {number} since
 * @param {Progress} progress
 */
async function deleteUnchanged(ranges, since, progress) {
  while (ranges.length) {
    const part = ranges.splice(0, RANGES_MAX);
    const reply = await call("kv/txn", {
      success: part.map(fields).map((range) => ({
        request_txn: {
          compare: [{ target: "MOD", result: "LESS", ...range, mod_revision: since + 1 }],
          success: [{ request_delete_range: range }],
          failure: [
            { request_range: { ...range, keys_only: true, min_mod_revision: since + 1 } },
            { request_range: { ...range, keys_only: true, max_mod_revision: since, limit: 1 } },
          ],
        },
      })),
    });
    const before = progress.deleted;
    for (const [i, range] of part.entries()) {
      const { succeeded, responses } = reply.responses[i].response_txn;
      if (succeeded) {
        progress.deleted += Number(responses[0].response_delete_range.deleted ?? 0);
        continue;
      }
      const busy = names(responses[0].response_range);
      progress.busy = progress.busy.concat(busy);
      // A range without old keys is finished. Otherwise, a client that keeps adding keys would prevent the end.
      if (names(responses[1].response_range).length) ranges = ranges.concat(without(range, busy));
    }
    if (progress.deleted > before) progress.revisions.push(Number(reply.header.revision));
  }
}

/**
 * Returns the keys of locks and elections in their order. Their names end with the id of their lease.
 * @param {KeyRange} range
 * @param {number} revision
 */
async function findLocks(range, revision) {
  const hasNoLease = { target: "LEASE", result: "EQUAL", ...fields(range), lease: 0 };
  if ((await call("kv/txn", { compare: [hasNoLease] })).succeeded) return [];
  const lastPart = (/** @type {Uint8Array} */ key) => toText(key.subarray(folderLength(key))) ?? "";
  const locks = [];
  for (let { key } = range; ;) {
    const page = await call("kv/range", { ...fields({ ...range, key }), keys_only: true, limit: PAGE_KEYS, revision });
    const keys = names(page);
    const candidates = keys.filter((one) => /^[0-9a-f]{1,16}$/.test(lastPart(one)));
    if (candidates.length) {
      const span = fields({ key: candidates[0], rangeEnd: successor(candidates.at(-1)) });
      // Compat: a response without values has the leases only if it is sorted by value.
      const { kvs } = await call("kv/range", { ...span, keys_only: true, sort_target: "VALUE", revision });
      for (const kv of kvs.map(keyValue)) if (isLockKey(kv)) locks.push(kv.key);
    }
    if (!page.more) return locks.sort(compare);
    key = successor(keys.at(-1));
  }
}

/**
 * Returns the parts of a range between keys, which must be in their order.
 * @param {KeyRange} range
 * @param {Uint8Array[]} keys
 * @returns {KeyRange[]}
 */
function without(range, keys) {
  const parts = [range.key, ...keys.map(successor)].map((key, i) => ({ key, rangeEnd: keys[i] ?? range.rangeEnd }));
  // The empty part before the key `\0` would mean all keys.
  return parts.filter(({ key, rangeEnd }, i) => i === keys.length || !equal(key, rangeEnd));
}

/** @param {Uint8Array} key */
function successor(key) {
  return concat(key, Uint8Array.of(0));
}

/** @param {KeyRange} range */
function fields({ key, rangeEnd }) {
  return { key: toBase64(key), range_end: toBase64(rangeEnd) };
}

/** @param {{kvs?: object[]}} reply */
function names(reply) {
  return (reply.kvs ?? []).map((kv) => keyValue(kv).key);
}
