// Changes a value. The user sees the difference before it is saved. If another client has changed the value since the dialog
// was opened, its change is never overwritten silently.

import { button, el, field } from "./dom.js";
import { dialog, notify, problem } from "./dialog.js";
import { EMPTY, equal, fromText, nameText, toBase64, toHex, toText } from "./bytes.js";
import { call } from "./api.js";
import { commandLine, putCommand } from "./command.js";
import { longText, valueDiff } from "./value.js";
import { MARKERS, merge, restoreLineEnds } from "./diff.js";
import { get, keysChanged, keyValue } from "./explore.js";
import { number } from "./format.js";
import { showFailure } from "./outcome.js";
import { painted } from "./timer.js";
import { undoChange } from "./restore.js";
import { leaseEndedNote, readLease } from "./lease.js";
import { syntaxError } from "./syntax.js";
import * as json from "./json.js";

/**
 * Puts a value if the key still has a revision; 0 means that the key must not exist. Returns `{revision}` with that of the
 * change, or `{other}` with the current state of the key if another client was faster.
 */
export async function putIfUnchanged(key, value, revision, lease = "") {
  const name = toBase64(key);
  const keepsLease = revision > 0 && !lease;
  const reply = await call("kv/txn", {
    compare: [{ target: "MOD", result: "EQUAL", key: name, mod_revision: revision }],
    success: [{ request_put: { key: name, value: toBase64(value), ignore_lease: keepsLease, lease: lease || undefined } }],
    failure: [{ request_range: { key: name } }],
  });
  if (reply.succeeded) return { revision: Number(reply.header.revision) };
  const [kv] = reply.responses[0].response_range?.kvs ?? [];
  return { other: kv ? keyValue(kv) : { key, value: EMPTY, revision: 0, isDeleted: true } };
}

/**
 * Reports that this page has written a key, and offers to undo it.
 * @param {string} text
 * @param {Uint8Array} key
 * @param {number} revision
 */
export function notifyWritten(text, key, revision) {
  notify(`${text} ${nameText(key)}`, { text: "Undo", run: () => undoChange({ key, rangeEnd: EMPTY }, revision) });
  keysChanged();
}

/**
 * Calls `finish` with the revision of a key and returns true, if it has this value.
 * @param {Uint8Array} key
 * @param {Uint8Array} value
 * @param {(revision: number) => void} finish
 * @param {import("./api.js").Options} options
 */
export async function finishIfWritten(key, value, finish, options) {
  const { kv } = await get(key, 0, options);
  const isWritten = Boolean(kv) && equal(kv.value, value);
  if (isWritten) finish(kv.revision);
  return isWritten;
}

/** Returns true if a value is a text that a text area can contain. */
export function isEditable(value) {
  return !value.includes(0) && toText(value) !== null;
}

/** Bytes of the longest JSON that gets several lines. The browser would need many seconds to show a text area with more lines. */
const SPLIT_MAX = 500_000;

/** Returns the result of `json.split` for a value. */
function splitJson(bytes) {
  return bytes.length <= SPLIT_MAX ? json.split(toText(bytes)) : null;
}

/**
 * Converts between a value and the text that the user edits: UTF-8, or hexadecimal numbers. JSON that is stored in one
 * line has a line for each member in the editor, and is saved in one line again unless the user has replaced it by a
 * different value. `toEditor` returns `null` for a value that this text cannot contain, and `toBytes` also receives the value
 * before the change.
 */
export function codec(value) {
  if (isEditable(value)) {
    return {
      // A text area changes the ends of lines, which must not become a part of the difference.
      toEditor: (bytes) => (isEditable(bytes) ? splitJson(bytes)?.text ?? toText(bytes).replace(/\r\n?/g, "\n") : null),
      toBytes: (typed, before) => fromText(splitJson(before)?.join(typed) ?? restoreLineEnds(typed, toText(before))),
      note: "",
    };
  }
  return {
    toEditor: (bytes) => toHex(bytes).replace(/(.{64})/g, "$1\n"),
    toBytes: (typed) => {
      const digits = typed.replace(/\s/g, "");
      if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("The value needs two hexadecimal digits for each byte.");
      return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
    },
    note: "The value is not text, so you edit its bytes as hexadecimal numbers.",
  };
}

/**
 * Returns a question if a text area contains invalid JSON or YAML. The user can only submit the form after agreeing. The
 * cursor moves to the error. An object of Kubernetes cannot be saved with one.
 * @param {HTMLTextAreaElement} input
 * @param {Uint8Array} key
 * @param {Uint8Array} before
 * @param {boolean} [isObject]
 */
export async function syntaxQuestion(input, key, before, isObject) {
  const error = await syntaxError(input.value, nameText(key), toText(before) ?? "");
  if (!error) return null;
  const { language, position, reason } = error;
  input.setSelectionRange(position, position);
  const lines = input.value.slice(0, position).split("\n");
  const place = `see line ${number(lines.length)}, column ${number(lines.at(-1).length + 1)}.`;
  if (isObject) throw new Error(`Kubernetes could not read this, because it is not valid ${language}: ${place}`);
  return question(el("strong", null, `This is not valid ${language}: `), reason && `${reason}; `, place);
}

/** Returns a warning with which the user must agree before the form can be submitted. */
function question(...warning) {
  return el("div", { class: "problem", role: "alert" }, warning,
    el("div", null, el("label", { class: "check" }, el("input", { type: "checkbox", required: true }), "Save it anyway")));
}

/**
 * Returns a question if a text has a marker of a conflict, and `null` otherwise.
 * @param {string} text
 */
function markerQuestion(text) {
  const line = text.split("\n").findIndex((one) => MARKERS.includes(one.trim())) + 1;
  return line ? question(el("strong", null, "The text still has the markers of a conflict: "), `see line ${number(line)}.`) : null;
}

/** Bytes of a value above which the browser can need a second or more to show the text area. */
const SLOW_TEXT = 100_000;

/** Opens the editor. `isObject` is true for an object of Kubernetes in JSON. */
export function editKey(kv, isObject) {
  const { toEditor, toBytes, note } = codec(kv.value);
  const read = () => toBytes(input.value, base.value);
  const input = el("textarea", { spellcheck: "false", class: kv.bytes > SLOW_TEXT ? "editor long" : "editor" });
  const errors = el("div");
  /** The state of the key that the user's text is based on. */
  let base = kv;
  let step = "edit";
  let hasConflicts = false;
  const box = dialog(`Edit ${nameText(kv.key)}`, { wide: true, body: [], onsubmit: submit });

  function submit() {
    return step === "edit" ? review() : save(base.revision);
  }

  /** Shows the text that `getText` returns, with a message below it. */
  async function edit(getText, message) {
    step = "edit";
    if (kv.bytes > SLOW_TEXT) {
      box.show(el("p", { role: "status" }, "Opening the text …"), []);
      await painted();
    }
    const text = getText();
    if (text !== input.value) {
      input.value = text;
      input.setSelectionRange(0, 0);
    }
    errors.replaceChildren(message ?? "");
    box.show([field("Value", input, note), errors], button("Review changes", null, { type: "submit", class: "primary" }));
    input.focus();
  }

  async function review() {
    let value, warning, difference;
    try {
      const markers = hasConflicts ? markerQuestion(input.value) : null;
      warning = markers && !isObject ? markers : await syntaxQuestion(input, kv.key, base.value, isObject);
      value = read();
      difference = await valueDiff(base.value, value);
    } catch (error) {
      errors.replaceChildren(problem(error));
      return;
    }
    if (equal(value, base.value)) {
      errors.replaceChildren(el("p", { role: "status" }, "There is nothing to save: the value is the same as before."));
      return;
    }
    step = "review";
    errors.replaceChildren();
    box.show([warning, difference, commandLine(putCommand(kv.key, value, base.lease ? "--ignore-lease" : "")), errors], [
      button("Back", () => edit(() => input.value)), button("Save", null, { type: "submit", class: "primary", autofocus: true }),
    ]);
  }

  async function save(revision, lease = "") {
    const [text, value] = [input.value, read()];
    const finish = (written) => {
      // The user can go back and change the text before the response arrives.
      if (input.value === text) box.close();
      else base = { ...base, value, revision: written };
      notifyWritten("Saved", kv.key, written);
    };
    let result;
    errors.replaceChildren();
    try {
      result = await putIfUnchanged(kv.key, value, revision, lease);
    } catch (error) {
      showFailure(errors, error, (options) => finishIfWritten(kv.key, value, finish, options));
      return;
    }
    const { revision: saved, other } = result;
    // If the value is the same, an earlier attempt has saved it, and its response was lost.
    if (!other || (!other.isDeleted && equal(other.value, value))) finish(saved ?? other.revision);
    else await conflict(other).catch((error) => errors.replaceChildren(problem(error)));
  }

  /** Shows the change of another client, and lets the user decide. */
  async function conflict(other) {
    const oldLease = other.isDeleted ? base.lease : "";
    const lease = oldLease && await readLease(oldLease, {}, false) ? oldLease : "";
    const difference = other.isDeleted ? longText("(deleted)") : await valueDiff(base.value, other.value);
    step = "conflict";
    const theirs = other.isDeleted ? null : toEditor(other.value);
    const mergeBoth = () => {
      const merged = merge(toEditor(base.value), input.value, theirs);
      base = other;
      hasConflicts ||= merged.conflicts > 0;
      const text = merged.conflicts
        ? "You both changed the same lines. Choose between the versions at the markers <<<<<<< and >>>>>>>."
        : "Both changes are merged. Review the result.";
      edit(() => merged.text, el("p", { role: "status" }, text));
    };
    box.show([
      el("p", { role: "alert" }, el("strong", null, other.isDeleted
        ? "Another client has deleted this key since you opened it."
        : "Another client has changed this value since you opened it."), " Its change:"),
      difference, oldLease !== lease && leaseEndedNote(), errors,
    ], [
      theirs === null ? button("Back", () => edit(() => input.value)) : button("Merge both", mergeBoth, { class: "primary" }),
      button(other.isDeleted ? "Create it again" : "Overwrite with yours", () => save(other.revision, lease), { class: "danger" }),
    ]);
  }

  edit(() => toEditor(kv.value));
}
