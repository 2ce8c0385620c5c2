// Creates a key. An existing key is never overwritten.

import { button, el, field } from "./dom.js";
import { copyButton, dialog, problem } from "./dialog.js";
import { EMPTY, nameText, parseName } from "./bytes.js";
import { call } from "./api.js";
import { putCommand, putWithLeaseCommand } from "./command.js";
import { codec, finishIfWritten, notifyWritten, putIfUnchanged, syntaxQuestion } from "./edit.js";
import { showFailure } from "./outcome.js";
import * as route from "./route.js";

/**
 * Asks for a name and a value.
 * @param {Uint8Array} start The beginning of the name: a folder, or a key to duplicate.
 * @param {Uint8Array} source The value of the key to duplicate.
 * @param {boolean} hasLease Whether the key to duplicate has a lease.
 */
export function createKey(start, source = EMPTY, hasLease = false) {
  const { toEditor, toBytes } = codec(source);
  const name = el("input", {
    value: nameText(start), required: true, autofocus: true, autocomplete: "off", spellcheck: "false", class: "mono",
  });
  const value = el("textarea", { value: toEditor(source), spellcheck: "false", class: "editor short" });
  const ttl = el("input", { type: "number", min: 1, placeholder: "never" });
  const errors = el("div");
  const bytes = () => toBytes(value.value, source);
  const command = () => (ttl.value ? putWithLeaseCommand(parseName(name.value), bytes(), Number(ttl.value))
    : putCommand(parseName(name.value), bytes()));
  const box = dialog("New key", {
    wide: true,
    body: [
      field("Name", name, "For other bytes, write \\x00, and \\\\ for a backslash."),
      field("Value", value), field("Delete after (seconds)", ttl, hasLease && "The original has a lease. Without a time, the copy is permanent."), errors,
    ],
    actions: [copyButton("Copy command", command), button("Create", null, { type: "submit", class: "primary" })],
    onsubmit: async () => {
      try {
        const key = parseName(name.value);
        const question = !errors.querySelector("[type=checkbox]") && await syntaxQuestion(value, key, source);
        if (question) {
          errors.replaceChildren(question);
          return;
        }
        await create(key, bytes());
      } catch (error) {
        errors.replaceChildren(problem(error));
      }
    },
  });

  /**
   * @param {Uint8Array} key
   * @param {Uint8Array} content
   */
  async function create(key, content) {
    const finish = (revision) => {
      box.close();
      route.go(route.change({ key, prefix: "", tab: "", at: "", q: "", in: "" }));
      notifyWritten("Created", key, revision);
    };
    const lease = ttl.value ? (await call("lease/grant", { TTL: ttl.value })).ID : "";
    let [revision, error] = [0, null];
    try {
      ({ revision } = await putIfUnchanged(key, content, 0, lease));
    } catch (failure) {
      error = failure;
    }
    // The end of the lease would delete a key that was created after all.
    if (lease && !revision && !error?.mayHaveHappened) await call("lease/revoke", { ID: lease }).catch(() => {});
    if (revision) finish(revision);
    else if (error) showFailure(errors, error, (options) => finishIfWritten(key, content, finish, options));
    else throw new Error("This key exists already. Choose another name, or open the key to edit it.");
  }

  value.addEventListener("input", () => errors.replaceChildren());
  name.setSelectionRange(name.value.length, name.value.length);
}
