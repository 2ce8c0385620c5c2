// Restores keys as they were at a revision. The user first sees the changes.

import { button, el, field, fill } from "./dom.js";
import { dialog, keyList, notify, problem, typedConfirmation } from "./dialog.js";
import { ALL_KEYS, EMPTY, nameText, prefixEnd } from "./bytes.js";
import { count, name, number } from "./format.js";
import { commandLine, undoCommand } from "./command.js";
import { valueDiff } from "./value.js";
import { leaseEndedNote, readLease } from "./lease.js";
import { leftOutLists, reportLeftOut } from "./left-out.js";
import { describe } from "./kubernetes.js";
import { changeErrorText, showFailure } from "./outcome.js";
import * as explore from "./explore.js";

/** @typedef {{key: Uint8Array, rangeEnd: Uint8Array}} KeyRange `rangeEnd` is empty for a single key. */

/**
 * Returns a text that names the restored or deleted keys of a range.
 * @param {number} total
 * @param {KeyRange} range
 */
export function rangeText(total, { key, rangeEnd }) {
  if (!rangeEnd.length) return nameText(key);
  return key.length && key !== ALL_KEYS ? `${count(total, "key")} below ${nameText(key)}` : count(total, "key");
}

/** The code of gRPC for a conflict with another client. */
const ABORTED = 10;

/**
 * Reverts the change that this page has just made to a key or range at a revision.
 * @param {KeyRange} range
 * @param {number} revision
 */
export async function undoChange(range, revision) {
  try {
    // The dialog warns that the key becomes permanent.
    if (!range.rangeEnd.length && await hasEndedLease((await explore.get(range.key, revision - 1)).kv)) {
      return restoreRange({ ...range, revision: revision - 1 });
    }
    const { puts, deletes, leftOut } = await explore.undo({ ...range, revision: revision - 1, unchangedSince: revision });
    notify(deletes && !puts ? `Deleted ${rangeText(deletes, range)}` : `Restored ${rangeText(puts, range)}`);
    reportLeftOut(leftOut);
    explore.keysChanged();
  } catch (error) {
    // Another client has changed a key since: the user sees all changes before they are made.
    if (error.code === ABORTED) return restoreRange({ ...range, revision: revision - 1 });
    reportFailedUndo(error, () => undoChange(range, revision));
  }
}

/**
 * Brings back the keys that this page has deleted in a range, at these revisions. Keys that any client has written since
 * stay as they are.
 * @param {KeyRange} range
 * @param {number[]} revisions
 */
export async function undoDeletion(range, revisions) {
  if (!range.rangeEnd.length) return undoChange(range, revisions[0]);
  let [restored, leftOut] = [0, {}];
  try {
    for (const revision of revisions.toReversed()) {
      const result = await explore.undo({ ...range, revision: revision - 1, unchangedSince: revision, busyKeys: "SKIP" });
      [restored, leftOut] = [restored + result.puts, result.leftOut];
    }
  } catch (error) {
    return reportFailedUndo(error, () => undoDeletion(range, revisions));
  }
  notify(`Restored ${rangeText(restored, range)}`);
  reportLeftOut(leftOut);
  explore.keysChanged();
}

/** @param {() => unknown} retry */
function reportFailedUndo(error, retry) {
  if (error.isMissingRevision) notify("The change cannot be undone here, because a compaction has removed the earlier state. quoratectl undo --from restores it from a backup.");
  else notify(`${error.mayHaveHappened ? "" : "The change could not be undone. "}${changeErrorText(error)}`, { text: "Try again", run: retry });
}

/** @param {{lease: string} | null} kv */
async function hasEndedLease(kv) {
  return Boolean(kv?.lease) && !await readLease(kv.lease, {}, false);
}

/**
 * Shows what a restore would change, and makes the changes if the user agrees.
 * @param {KeyRange & {revision: number, includeLocks?: boolean}} request
 */
export async function restoreRange({ key, rangeEnd, revision, includeLocks = false }) {
  const request = { key, rangeEnd, revision, includeLocks };
  const includeBusy = el("input", { type: "checkbox" });
  const reopen = (change = {}) => {
    box.close();
    restoreRange({ ...request, ...change });
  };
  const errors = el("div");
  const isRange = rangeEnd.length > 0;
  const question = isRange ? "Restore these keys" : "Restore this key";
  const box = dialog(question, {
    wide: true, body: el("p", null, "Comparing …"),
    onsubmit: async () => {
      try {
        const busyKeys = includeBusy.checked ? "OVERWRITE" : isRange ? "SKIP" : "FAIL";
        const { puts, deletes, leftOut } = await explore.undo({ ...request, busyKeys, unchangedSince: preview.revision });
        box.close();
        reportLeftOut(leftOut);
        finish(puts + deletes);
      } catch (error) {
        if (error.code === ABORTED && !isRange && /has changed/.test(error.message)) {
          fill(errors, problem(new Error("Another client has changed this key since you opened this dialog."), () => reopen()), busyChoice);
        } else showFailure(errors, error, finishIfRestored);
      }
    },
  });
  const finish = (total) => {
    notify(`Restored ${rangeText(total, { key, rangeEnd })}`, { text: "Undo", run: () => restoreRange({ key, rangeEnd, revision: preview.revision }) });
    explore.keysChanged();
  };
  const finishIfRestored = async (options) => {
    const { puts, deletes } = await explore.undo({ ...request, dryRun: true }, options);
    if (puts + deletes >= preview.puts + preview.deletes) return false;
    box.close();
    // The restoration of a folder can end halfway, so a new dialog shows what remains.
    if (puts + deletes) restoreRange(request);
    finish(preview.puts + preview.deletes - puts - deletes);
    return true;
  };
  const busyChoice = el("label", { class: "check" }, includeBusy, "Also overwrite new changes of other clients");
  let preview;
  let difference;
  try {
    preview = await explore.undo({ ...request, dryRun: true });
    if (!isRange && preview.changes.length) difference = await singleDiff(key, revision);
  } catch (error) {
    box.show(problem(error, () => reopen()), []);
    return;
  }
  const { changes, puts, deletes } = preview;
  const skipped = leftOutLists(preview.leftOut);
  const lockChoice = includeLocks ? el("p", { class: "notice" }, "This includes locks, so two clients can hold the same lock.")
    : preview.leftOut.locks.count > 0 && el("p", null, button("Include locks", () => reopen({ includeLocks: true })));
  if (!changes.length) {
    const subject = skipped.length ? "The other keys have" : isRange ? "These keys have" : "This key has";
    box.show([skipped, lockChoice, el("p", null, `${subject} the same state now as at revision ${number(revision)}.`)], []);
    return;
  }
  if (preview.obstacle) {
    box.show(problem(new Error(`Nothing can be restored, because ${preview.obstacle}.`)), []);
    return;
  }
  const command = el("div");
  includeBusy.onchange = () => {
    const text = undoCommand(key, rangeEnd, revision, `${includeLocks ? " --include-locks" : ""}${includeBusy.checked ? " --include-busy" : ""}`);
    fill(command, text && commandLine(text));
  };
  includeBusy.dispatchEvent(new Event("change"));
  box.show([
    el("p", null, isRange ? [key === ALL_KEYS ? "All keys" : ["Keys that start with ", el("strong", { class: "mono" }, name(key))], ` will be as they were at revision ${number(revision)}: ${count(puts, "key")} restored, ${number(deletes)} deleted. This replaces all later values, also those of other clients.`]
      : [el("strong", { class: "mono" }, name(key)), deletes ? ` will be deleted, because it did not exist at revision ${number(revision)}.`
        : ` will be as it was at revision ${number(revision)}, with the value written at revision ${number(difference.written)}. Other keys do not change.`]),
    isRange ? keyList("Changed keys", changes, puts + deletes, (change) =>
      el("li", { class: change.isDeleted ? "removed" : "added" }, change.isDeleted ? "Delete " : "Restore ", name(change.key)))
      : difference.view,
    skipped, lockChoice, isRange && busyChoice, command, typedConfirmation(deletes, key === ALL_KEYS ? "all keys" : nameText(key)), errors,
  ], button(question, null, { type: "submit", class: "danger" }));
}

/**
 * Returns `view`, the changes that restore a key, and `written`, the revision of the put that wrote the restored value.
 * @param {Uint8Array} key
 * @param {number} revision
 */
async function singleDiff(key, revision) {
  const [then, now] = await Promise.all([explore.get(key, revision), explore.get(key)]);
  const [present, restored] = [now, then].map(({ kv }) => kv?.value ?? EMPTY);
  const isPermanent = !now.kv && await hasEndedLease(then.kv);
  const [{ object, encryption_key: encryptionKey }] = await describe([restored]);
  const encrypted = encryptionKey
    && el("p", { class: "notice" }, `This object is encrypted with the key ${encryptionKey}. Check that the API servers still have this key: without it, every list of such objects fails.`);
  const terminating = object?.is_terminating
    && el("p", { class: "notice" }, "Kubernetes will delete this object again, because it has a deletionTimestamp. Restore an earlier revision.");
  return { view: [await valueDiff(present, restored), terminating, encrypted, isPermanent && leaseEndedNote()], written: then.kv?.revision };
}

/**
 * Restores all keys with a prefix.
 * @param {Uint8Array} prefix
 * @param {number} revision
 */
export function restorePrefix(prefix, revision) {
  return restoreRange({ key: prefix.length ? prefix : ALL_KEYS, rangeEnd: prefixEnd(prefix), revision });
}

/**
 * Asks for the revision or the time to which a folder is restored.
 * @param {Uint8Array} prefix
 * @param {number} current
 */
export function restoreFolder(prefix, current) {
  const input = el("input", { type: "number", min: 1, max: current, value: Math.max(1, current - 1), required: true, autofocus: true });
  const time = el("input", { type: "datetime-local", step: 1 });
  const errors = el("div");
  const box = dialog(`Restore ${nameText(prefix) || "all keys"}`, {
    body: [
      el("p", null, "All keys below this prefix get the values that they had at a revision. You see the changes first."),
      field(`Revision (now ${number(current)})`, input),
      field(`Or a time (${Intl.DateTimeFormat().resolvedOptions().timeZone})`, time),
      errors,
    ],
    actions: [button("Show changes", null, { type: "submit", class: "primary" })],
    onsubmit: async () => {
      try {
        const revision = time.value ? (await explore.times({ time: Date.parse(time.value) })).revision : Number(input.value);
        if (!revision) throw new Error("No member knows the revision of this time. Enter a later time, or a revision.");
        box.close();
        restorePrefix(prefix, revision);
      } catch (error) {
        fill(errors, problem(error));
      }
    },
  });
}
