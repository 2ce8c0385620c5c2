// Export and import of keys, in the lines of JSON of `quoratectl export`.

import { button, el, field, fill } from "./dom.js";
import { dialog, notify, problem } from "./dialog.js";
import { concat, equal, folderLength, fromBase64, prefixRange, toBase64, toText } from "./bytes.js";
import { call } from "./api.js";
import { count, hexId, name, number } from "./format.js";
import { download, fileName } from "./value.js";
import { get, keysChanged, keyValue } from "./explore.js";
import { leftOutLists, reportLeftOut } from "./left-out.js";
import { putIfUnchanged } from "./edit.js";
import { readItems } from "./export-file.js";
import { readLease } from "./lease.js";

/** @typedef {import("./export-file.js").Item} Item */

/** Values that are read with one request. They can be large. */
const PAGE_KEYS = 100;
/** Concurrent requests of an import. Browsers have six connections for a host. */
const REQUESTS_MAX = 5;
/** Keys that are listed before an import. */
const SHOWN_MAX = 200;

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
    parts.push(new Blob(kvs.map(keyValue).map(line)));
    if (!more) break;
    request.revision ||= header.revision;
    request.key = toBase64(concat(fromBase64(kvs.at(-1).key), Uint8Array.of(0)));
  }
  download(parts, `${fileName(prefix)}.jsonl`);
}

/** Asks for a file, lists the keys that it would change, and writes those that have not changed since. */
export function importKeys() {
  const input = el("input", { type: "file", onchange: () => review().catch((error) => fill(status, problem(error))) });
  const status = el("div");
  /** @type {Item[]} */
  const changes = [];
  const box = dialog("Import keys", {
    body: [field("File", input, "An export of the console or of quoratectl, or the output of etcdctl get -w json. You see the changes first."), status], onsubmit: write,
  });

  /**
   * Calls `run` for each item, until a call fails or the dialog is closed.
   * @param {Item[]} items
   * @param {(item: Item) => Promise<void>} run
   */
  async function forEach(items, run) {
    input.disabled = true;
    try {
      for (let i = 0; i < items.length && box.element.open; i += REQUESTS_MAX) {
        fill(status, `${number(i)} of ${count(items.length, "key")} …`);
        const results = await Promise.allSettled(items.slice(i, i + REQUESTS_MAX).map(run));
        for (const result of results) if (result.status === "rejected") throw result.reason;
      }
    } finally {
      input.disabled = false;
    }
    fill(status);
  }

  async function review() {
    if (!input.files.length) return;
    const items = readItems(new Uint8Array(await input.files[0].arrayBuffer()));
    const [locks, expired] = [[], []];
    changes.length = 0;
    await forEach(items, async (item) => {
      const { key, value, lease } = item;
      const { kv } = await get(key);
      if (kv && equal(kv.value, value)) return;
      if (kv && item.lacksValue) throw new Error(`The file has no values, so the import would erase that of ${toText(key) ?? toBase64(key)}. Create the file without --keys-only.`);
      if (lease && toText(key.subarray(folderLength(key))) === hexId(lease)) locks.push(key);
      else if (lease && !await readLease(lease, {}, false)) expired.push(key);
      else if (kv) changes.push({ key, value, lease: "", revision: kv.revision });
      else changes.push({ ...item, revision: 0 });
    });
    const overwritten = changes.filter(({ revision }) => revision).length;
    box.show([
      el("p", null, `The file has ${count(items.length, "key")}. The import creates ${number(changes.length - overwritten)}, and overwrites ${number(overwritten)}.`),
      changes.length > 0 && el("ul", { class: "key-list", tabindex: 0, "aria-label": "Keys to import" },
        changes.slice(0, SHOWN_MAX).map(({ key, revision }) => el("li", null, revision ? "overwrite " : "create ", name(key)))),
      leftOutLists({ locks: counted(locks), expired: counted(expired) }), status,
    ], changes.length ? button(`Import ${count(changes.length, "key")}`, null, { type: "submit", class: "primary" }) : []);
  }

  async function write() {
    const busy = [];
    let written = 0;
    try {
      await forEach(changes, async ({ key, value, revision, lease }) => {
        const { other } = await putIfUnchanged(key, value, revision, lease);
        // If the value is the same, an earlier attempt has written it.
        if (other && (other.isDeleted || !equal(other.value, value))) busy.push(key);
        else written += 1;
      });
      box.close();
      notify(`Imported ${count(written, "key")}`);
      reportLeftOut({ busy: counted(busy) });
    } catch (error) {
      fill(status, problem(error), `Imported ${count(written, "key")} before this error.`);
    }
    keysChanged();
  }
}

/** @param {Uint8Array[]} keys */
function counted(keys) {
  return { keys, count: keys.length };
}
