// The revisions of a key, with their differences. The user can restore each of them.

import { button, el, field, fill } from "./dom.js";
import { dialog, notify, problem, typedConfirmation } from "./dialog.js";
import { ALL_KEYS, EMPTY, nameText, prefixEnd } from "./bytes.js";
import { count, name, number, size } from "./format.js";
import { commandLine, undoCommand } from "./command.js";
import { diffView } from "./diff.js";
import { comparison, displayText, longText } from "./value.js";
import { isAborted } from "./api.js";
import { prepare } from "./kubernetes.js";
import * as explore from "./explore.js";

/**
 * Shows the history of a key in `body`, up to the revision `until` of the store; 0 means now. At first, the change at the
 * revision `wanted` is selected, or the latest one. `onselect(revision)` is called when the user selects another one; 0 is the
 * latest.
 */
export async function historyView(body, key, { signal, until, wanted, onselect }) {
  fill(body, el("p", { class: "empty" }, "Loading …"));
  const list = el("ol", { class: "revisions", "aria-label": "Revisions" });
  const detail = el("div", { class: "revision" });
  const revisions = [];
  let compacted = 0;
  let selected = 0;
  let more = false;

  const load = async () => {
    const before = revisions.at(-1)?.revision ?? (until ? until + 1 : 0);
    const page = await explore.history({ key, before }, { signal });
    await prepare(...page.revisions.map((revision) => revision.value));
    const start = revisions.length;
    revisions.push(...page.revisions);
    ({ compacted, more } = page);
    list.querySelector(".more")?.remove();
    revisions.slice(start).forEach((revision, i) => list.append(item(revision, start + i)));
    if (more) list.append(el("li", { class: "more" }, button("Older revisions", () => load().catch(failed))));
    else if (compacted) list.append(el("li", { class: "note" }, `Revisions before ${number(compacted)} were compacted.`));
    // The difference of the last revision needs the one before it.
    if (start && selected === start - 1) show(selected);
  };
  const failed = (error) => {
    if (!isAborted(error)) fill(detail, problem(error));
  };

  function item(revision, index) {
    const kind = revision.isDeleted ? "Deleted" : revision.version === 1 ? "Created" : "Changed";
    return el("li", null, button([
      el("strong", null, number(revision.revision)), ` ${kind}`,
      el("span", { class: "detail" }, revision.isDeleted ? "" : size(revision.bytes)),
    ], () => {
      show(index);
      onselect(index && revision.revision);
    }));
  }

  function show(index) {
    selected = index;
    list.querySelectorAll("li > button").forEach((control, i) => control.setAttribute("aria-pressed", String(i === index)));
    const revision = revisions[index];
    const older = revisions[index + 1];
    const text = (state) => (state && !state.isDeleted ? displayText(state.value) : "");
    const isLatest = !index && !until;
    const action = isLatest ? "Undo this change" : revision.isDeleted ? "Delete the key again" : "Restore this state";
    const restore = button(action, () => {
      const target = isLatest ? revision.revision - 1 : revision.revision;
      // Earlier states than that of the compaction are lost.
      restoreRange({ key, rangeEnd: EMPTY, revision: Math.max(target, compacted) });
    });
    // A compaction can have removed the state before the latest change. A deleted key has a button next to its name.
    const canRestore = !isLatest || (!revision.isDeleted && (older || revision.version === 1));
    fill(detail,
      el("div", { class: "bar" },
        el("h2", null, `Revision ${number(revision.revision)}`), el("span", { class: "grow" }), canRestore && restore),
      revision.isDeleted ? el("p", null, "The key was deleted. Its last value:") : null,
      older && !older.isDeleted && !revision.isDeleted ? diffView(...comparison(older.value, revision.value)) : longText(text(revision.isDeleted ? older : revision)));
  }

  try {
    await load();
    while (more && revisions.at(-1).revision > wanted) await load();
  } catch (error) {
    if (!isAborted(error)) fill(body, problem(error));
    return;
  }
  if (signal.aborted) return;
  if (!revisions.length) {
    fill(body, el("p", { class: "empty" }, "No revision of this key is left. It never existed, or its history was compacted."));
    return;
  }
  fill(body, el("div", { class: "history" }, list, detail));
  show(Math.max(0, revisions.findIndex(({ revision }) => revision === wanted)));
}

/** Returns the last state of a deleted key, and `until`, the last revision with it. Returns `null` if it is unknown. */
export async function lastState(key, options) {
  const { revisions: [deletion, last] } = await explore.history({ key, limit: 2 }, options);
  return deletion?.isDeleted && last ? { ...last, until: deletion.revision - 1 } : null;
}

/** Returns a text that names the restored or deleted keys of a range. */
export function rangeText(total, { key, rangeEnd }) {
  if (!rangeEnd.length) return nameText(key);
  return key.length && key !== ALL_KEYS ? `${count(total, "key")} below ${nameText(key)}` : count(total, "key");
}

/** The code of gRPC for a conflict with another client. */
const ABORTED = 10;

/** Reverts the change that this page has just made to a key or range at a revision. */
export async function undoChange(range, revision) {
  try {
    const { puts, deletes } = await explore.undo({ ...range, revision: revision - 1, unchangedSince: revision });
    notify(deletes && !puts ? `Deleted ${rangeText(deletes, range)}` : `Restored ${rangeText(puts, range)}`);
    explore.keysChanged();
  } catch (error) {
    // Another client has changed a key since: the user sees all changes before they are made.
    if (error.code === ABORTED) return restoreRange({ ...range, revision: revision - 1 });
    notify(`The change could not be undone: ${error.message} ${error.remedy ?? ""}`, {
      text: "Try again", run: () => undoChange(range, revision),
    });
  }
}

/** Shows what a restore would change, and makes the changes if the user agrees. */
export async function restoreRange({ key, rangeEnd, revision }) {
  const errors = el("div");
  const isRange = rangeEnd.length > 0;
  const question = isRange ? "Restore these keys" : "Restore this key";
  const box = dialog(question, {
    wide: true, body: el("p", null, "Comparing …"),
    onsubmit: async () => {
      try {
        const { puts, deletes } = await explore.undo({ key, rangeEnd, revision, unchangedSince: preview.revision });
        box.close();
        notify(`Restored ${rangeText(puts + deletes, { key, rangeEnd })}`, {
          text: "Undo", run: () => restoreRange({ key, rangeEnd, revision: preview.revision }),
        });
        explore.keysChanged();
      } catch (error) {
        errors.replaceChildren(problem(error));
      }
    },
  });
  let preview;
  let difference;
  try {
    preview = await explore.undo({ key, rangeEnd, revision, dryRun: true });
    if (!isRange && preview.changes.length) difference = await singleDiff(key, revision);
  } catch (error) {
    const retry = () => {
      box.close();
      restoreRange({ key, rangeEnd, revision });
    };
    box.show(problem(error, retry), []);
    return;
  }
  const { changes, puts, deletes } = preview;
  if (!changes.length) {
    box.show(el("p", null, `${isRange ? "These keys have" : "This key has"} the same state now as at revision ${number(revision)}.`), []);
    return;
  }
  const rest = puts + deletes - changes.length;
  const command = undoCommand(key, rangeEnd, revision);
  box.show([
    el("p", null, isRange ? [key === ALL_KEYS ? "All keys" : ["Keys that start with ", el("strong", { class: "mono" }, name(key))], ` will be as they were at revision ${number(revision)}: ${count(puts, "key")} restored, ${number(deletes)} deleted.`]
      : [el("strong", { class: "mono" }, name(key)), deletes ? ` will be deleted, because it did not exist at revision ${number(revision)}.`
        : ` will be as it was at revision ${number(revision)}, with the value written at revision ${number(difference.written)}. Other keys do not change.`]),
    isRange ? el("ul", { class: "key-list", tabindex: 0, "aria-label": "Changed keys" }, changes.map((change) =>
      el("li", { class: change.isDeleted ? "removed" : "added" }, change.isDeleted ? "Delete " : "Restore ", name(change.key))))
      : difference.view,
    rest > 0 && el("p", null, `… and ${count(rest, "other key")}`), command && commandLine(command), typedConfirmation(deletes, key === ALL_KEYS ? "all keys" : nameText(key)), errors,
  ], button(question, null, { type: "submit", class: "primary" }));
  box.element.querySelector("[autofocus], [type=submit]").focus();
}

/** Returns `view`, the changes that restore a key, and `written`, the revision of the put that wrote the restored value. */
async function singleDiff(key, revision) {
  const [then, now] = await Promise.all([explore.get(key, revision), explore.get(key)]);
  await prepare(then.kv?.value, now.kv?.value);
  const texts = now.kv && then.kv ? comparison(now.kv.value, then.kv.value)
    : [now, then].map(({ kv }) => (kv ? displayText(kv.value) : ""));
  return { view: diffView(...texts), written: then.kv?.revision };
}

/** Restores all keys with a prefix. */
export function restorePrefix(prefix, revision) {
  return restoreRange({ key: prefix.length ? prefix : ALL_KEYS, rangeEnd: prefixEnd(prefix), revision });
}

/** Asks for the revision to which a folder is restored. */
export function restoreFolder(prefix, current) {
  const input = el("input", { type: "number", min: 1, max: current, value: Math.max(1, current - 1), required: true, autofocus: true });
  const box = dialog(`Restore ${nameText(prefix) || "all keys"}`, {
    body: [
      el("p", null, "All keys below this prefix get the values that they had at a revision. You see the changes first."),
      field(`Revision (now ${number(current)})`, input),
    ],
    actions: [button("Show changes", null, { type: "submit", class: "primary" })],
    onsubmit: () => {
      box.close();
      restorePrefix(prefix, Number(input.value));
    },
  });
}
