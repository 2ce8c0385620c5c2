// Export and import of keys, in the lines of JSON of `quoratectl export`.

import { button, el, field, fill } from "./dom.js";
import { dialog, keyList, notify, problem } from "./dialog.js";
import { concat, equal, fromBase64, nameText, prefixRange, toBase64, toText } from "./bytes.js";
import { call } from "./api.js";
import { count, hexId, name, number } from "./format.js";
import { download, fileName } from "./value.js";
import { get, keysChanged, keyValue } from "./explore.js";
import { leftOutLists, reportLeftOut } from "./left-out.js";
import { putIfUnchanged } from "./edit.js";
import { isLockKey, readLease } from "./lease.js";
import { changeProblem } from "./outcome.js";
import { isBoundToStore, isReserved } from "./reserved.js";

/**
 * @typedef {object} Item
 * @property {Uint8Array} key
 * @property {Uint8Array} value
 * @property {string} lease
 * @property {boolean} lacksValue The value is empty, or `--keys-only` has omitted it.
 * @property {number} revision That of the key in the store, or 0 if it does not exist.
 */

/** Values that are read with one request. They can be large. */
const PAGE_KEYS = 100;
/** Concurrent requests of an import. */
const REQUESTS_MAX = 3;
/** The code of gRPC for an invalid request. */
const INVALID_ARGUMENT = 3;

/**
 * Downloads the keys with a prefix, all at the same revision; 0 means the current one.
 * @param {Uint8Array} prefix
 * @param {number} revision
 */
export async function exportFolder(prefix, revision) {
  const member = (label, bytes) => (toText(bytes) === null ? { [`${label}64`]: toBase64(bytes) } : { [label]: toText(bytes) });
  const line = ({ key, value, lease }) => `${JSON.stringify({ ...member("key", key), ...member("value", value), lease: lease ? hexId(lease) : undefined })}\n`;
  const request = { ...prefixRange(prefix), limit: PAGE_KEYS, revision };
  const parts = [];
  for (;;) {
    const { header, kvs = [], more } = await call("kv/range", request);
    parts.push(new Blob(kvs.map(keyValue).filter(({ key }) => isReserved(prefix) || !isBoundToStore(key)).map(line)));
    if (!more) break;
    request.revision ||= header.revision;
    request.key = toBase64(concat(fromBase64(kvs.at(-1).key), Uint8Array.of(0)));
  }
  download(parts, `${fileName(prefix)}${revision ? `-at-${revision}` : ""}.jsonl`);
}

/**
 * Returns the keys in a file, which the member reads with the code of `quoratectl import`.
 * @param {File} file
 * @returns {Promise<Item[]>}
 */
async function readItems(file) {
  let text;
  try {
    const bytes = new Uint8Array(await file.arrayBuffer());
    // PowerShell writes UTF-16.
    text = new TextDecoder({ 0xff: "utf-16le", 0xfe: "utf-16be" }[bytes[0]] ?? "utf-8", { fatal: true }).decode(bytes);
  } catch {
    throw new Error("The file cannot be read as text. Choose an export, saved as UTF-8.");
  }
  const { items } = await call("console/read-file", text).catch((error) => {
    if (error.code !== INVALID_ARGUMENT) throw error;
    throw new Error(`The file cannot be imported here: ${error.message}.${error.message.includes("--format") ? " Only quoratectl import has this flag." : ""}`);
  });
  return items.map(({ key, value, lease }) =>
    ({ key: fromBase64(key), value: fromBase64(value), lease: lease === "0" ? "" : lease, lacksValue: value === null, revision: 0 }));
}

/** Asks for a file, lists the keys that it would change, and writes those that have not changed since. */
export function importKeys() {
  const input = el("input", { type: "file", autofocus: true, onchange: () => review().catch((error) => fill(status, problem(error))) });
  const ttl = el("input", { type: "number", min: 1, placeholder: "leave these keys out" });
  const status = el("div");
  /** @type {Item[]} The keys that differ from the store, except for locks. */
  let differing = [];
  /** @type {Set<string>} Their leases that do not exist here. */
  const missingLeases = new Set();
  const box = dialog("Import keys", {
    body: [field("File", input, "An export of the console or of quoratectl, or the output of etcdctl get -w json. You see the changes first."), status], onsubmit: write,
  });
  const changes = () => differing.filter(({ lease }) => ttl.value || !missingLeases.has(lease));

  /**
   * Calls `run` for each item, until a call fails. Returns false if the dialog is closed before the end.
   * @param {Item[]} items
   * @param {(item: Item) => Promise<void>} run
   */
  async function forEach(items, run) {
    input.disabled = true;
    ttl.disabled = true;
    try {
      for (let i = 0; i < items.length; i += REQUESTS_MAX) {
        if (!box.element.open) return false;
        fill(status, `${number(i)} of ${count(items.length, "key")} …`);
        const results = await Promise.allSettled(items.slice(i, i + REQUESTS_MAX).map(run));
        for (const result of results) if (result.status === "rejected") throw result.reason;
      }
    } finally {
      input.disabled = false;
      ttl.disabled = false;
    }
    fill(status);
    return true;
  }

  async function review() {
    if (!input.files.length) return;
    const items = await readItems(input.files[0]);
    const [locks, changed, leases] = [[], new Set(), new Map()];
    const reserved = items.map(({ key }) => key).filter(isBoundToStore);
    missingLeases.clear();
    const isComplete = await forEach(items.filter(({ key }) => !isBoundToStore(key)), async (item) => {
      const { key, value, lease } = item;
      const { kv } = await get(key);
      if (kv && equal(kv.value, value)) return;
      if (kv && item.lacksValue) throw new Error(`The file has no values, so the import would erase that of ${nameText(key)}. Create the file without --keys-only.`);
      if (isLockKey(item)) {
        locks.push(key);
        return;
      }
      if (lease && !leases.has(lease)) leases.set(lease, readLease(lease, {}, false));
      if (lease && !await leases.get(lease)) missingLeases.add(lease);
      item.revision = kv?.revision ?? 0;
      changed.add(item);
    });
    if (!isComplete) return;
    differing = items.filter((item) => changed.has(item));
    showChanges(items.length, locks, reserved);
  }

  /**
   * @param {number} total
   * @param {Uint8Array[]} locks
   * @param {Uint8Array[]} reserved
   */
  function showChanges(total, locks, reserved) {
    const summary = el("div", { class: "changes" });
    const submit = button("", null, { type: "submit", class: "danger" });
    ttl.oninput = () => {
      const all = changes();
      const [overwritten, created] = [all.filter(({ revision }) => revision), all.filter(({ revision }) => !revision)];
      const missing = ttl.value ? [] : differing.filter(({ lease }) => missingLeases.has(lease)).map(({ key }) => key);
      fill(summary,
        el("p", null, `The file has ${count(total, "key")}. The import creates ${number(created.length)}, and overwrites ${number(overwritten.length)}.`),
        keyList("Keys to import", overwritten.concat(created), all.length, ({ key, revision }) => el("li", null, revision ? "overwrite " : "create ", name(key))),
        leftOutLists({ locks: counted(locks), missing: counted(missing), reserved: counted(reserved) }));
      submit.textContent = `Import ${count(all.length, "key")}`;
      submit.hidden = !all.length;
    };
    ttl.dispatchEvent(new Event("input"));
    const choice = missingLeases.size > 0 && field("Create the missing leases for (seconds)", ttl,
      "They have ended, or belong to another store. As with --lease-ttl, their keys are deleted after this time unless a client renews them.");
    box.show([summary, choice, status], differing.length ? submit : []);
  }

  async function write() {
    const [all, busy, grants] = [changes(), [], new Map()];
    const grant = (lease) => call("lease/grant", { ID: lease, TTL: ttl.value }).catch((error) => {
      if (!/lease already exists/.test(error.message)) throw error;
    });
    let [written, failedKey] = [0, null];
    try {
      const isComplete = await forEach(all, async ({ key, value, revision, lease }) => {
        if (!revision && missingLeases.has(lease) && !grants.has(lease)) grants.set(lease, grant(lease));
        await grants.get(lease);
        // An existing key keeps its lease.
        const { other } = await putIfUnchanged(key, value, revision, revision ? "" : lease).catch((error) => {
          failedKey ??= key;
          throw error;
        });
        // If the value is the same, an earlier attempt has written it.
        if (other && (other.isDeleted || !equal(other.value, value))) busy.push(key);
        else written += 1;
      });
      box.close();
      notify(isComplete ? `Imported ${count(written, "key")}` : `The import has stopped after ${number(written)} of ${count(all.length, "key")}. They stay in the store.`);
      reportLeftOut({ busy: counted(busy) });
    } catch (error) {
      const text = `The import has stopped after ${number(written)} of ${count(all.length, "key")}${failedKey ? `, at ${nameText(failedKey)}` : ""}.`;
      fill(status, changeProblem(error), text);
      if (!box.element.open) notify(text);
    }
    keysChanged();
  }
}

/** @param {Uint8Array[]} keys */
function counted(keys) {
  return { keys, count: keys.length };
}
