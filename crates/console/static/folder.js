// The panel of a folder: all keys with a prefix.

import { button, el, fill, keepFocus, loading, update } from "./dom.js";
import { notify } from "./dialog.js";
import { equal, folderLength, prefixEnd, prefixRange, toBase64 } from "./bytes.js";
import { breadcrumb } from "./key.js";
import { call, errorText, isAborted } from "./api.js";
import { commandLine, prefixCommand } from "./command.js";
import { count, name, nameBelow, number } from "./format.js";
import { createKey } from "./create.js";
import { keyValue } from "./explore.js";
import { CLIENTS_NOTE, isLockKey, leaseLink, readLease, showClients } from "./lease.js";
import { live } from "./live.js";
import { removePrefix } from "./remove.js";
import { restoreFolder, restorePrefix } from "./restore.js";
import { previews } from "./value.js";
import { numberCell, tableHead } from "./table.js";
import { exportFolder } from "./transfer.js";
import { may, mayOpen } from "./rights.js";
import { revisionTime } from "./times.js";
import * as route from "./route.js";

/** Keys that are shown with their values. */
const SHOWN = 50;
/** Values that are read with one request. They can be large. */
const VALUES = 5;
/** The clients that are shown of a lock, and the other keys of each. */
const [QUEUE_MAX, KEYS_MAX] = [10, 5];

export function folderPanel(pane, prefix, { signal, revision }) {
  const body = el("div", { class: "folder-body" }, loading());
  const tools = el("div", { class: "tools" });
  fill(pane, el("article", null,
    el("a", { class: "back", href: route.change({ key: "", prefix: "" }) }, "← Keys"),
    el("div", { class: "head" }, breadcrumb(prefix), tools), body));
  if (!may("READ", prefix, prefixEnd(prefix))) {
    fill(body, el("p", { class: "empty" }, "Your roles do not cover this whole folder. The tree has the keys that you may read."));
    return;
  }
  const failed = (error) => !isAborted(error) && notify(errorText(error));
  const deleteAll = button("Delete all", () => removePrefix(prefix).catch(failed), { class: "danger" });
  const [total, queue, rows] = [el("strong"), el("div"), el("tbody")];
  const table = el("div", { class: "scroll" }, el("table", null, tableHead(["Key", "Value", "Modified", "Revision"], ["Modified", "Revision"]), rows));
  const note = el("p", { class: "note" }, `The first ${SHOWN} keys. The tree and the search have all of them.`);
  /** The listed rows by `rowId`. Only new ones need a request for their value. */
  let listed = new Map();
  /** The elements for the clients of a lock, by their leases. */
  const clients = new Map();
  let now = 0;

  /** @param {import("./api.js").Options} options */
  async function refresh(options) {
    const reply = await call("kv/range", { ...prefixRange(prefix), limit: SHOWN, keys_only: true, revision }, options);
    const keys = (reply.kvs ?? []).map(keyValue);
    if (!now) drawFrame();
    now = Number(reply.header.revision);
    update(total, count(reply.count, "key"));
    [deleteAll.hidden, table.hidden, note.hidden] = [!keys.length, !keys.length, !reply.more];
    if (keys.length !== listed.size || keys.some((kv) => !listed.has(rowId(kv)))) {
      listed = new Map(keys.map((kv) => [rowId(kv), listed.get(rowId(kv)) ?? keyRow(kv, prefix)]));
      keepFocus(rows, () => fill(rows, Array.from(listed.values(), ({ element }) => element)));
    }
    for (const row of listed.values()) {
      if (row.hasValue) continue;
      const page = await call("kv/range", { ...prefixRange(prefix), key: toBase64(row.key), limit: VALUES, revision: revision || now }, options);
      const kvs = page.kvs.map(keyValue);
      (await previews(kvs.map(({ value }) => value), options)).forEach((text, i) => listed.get(rowId(kvs[i]))?.showValue(kvs[i], text));
    }
    // Leases have no history.
    const isLock = !revision && keys.length > 0 && [...listed.values()].every((row) => row.isInQueue);
    if (isLock) await showQueue(queue, clients, prefix, options);
    else fill(queue);
  }

  function drawFrame() {
    fill(tools, button("Export", () => exportFolder(prefix, revision).catch(failed)),
      may("WRITE", prefix, prefixEnd(prefix)) && (revision ? button("Restore these keys", () => restorePrefix(prefix, revision))
        : [button("New key", () => createKey(prefix)), button("Restore …", () => restoreFolder(prefix, now)), deleteAll]));
    fill(body,
      el("p", { class: "summary" }, total, !revision && [
        " · ", el("a", { href: route.link("changes", { prefix }) }, "Watch changes"),
        mayOpen("usage") && [" · ", el("a", { href: route.link("usage", { tab: "storage", prefix }) }, "Show sizes")]]),
      queue, table, note, commandLine(prefixCommand("get", prefix, revision ? `--rev=${revision}` : "")));
  }

  live(refresh, { signal });
}

/** @param {{key: Uint8Array, revision: number}} kv */
function rowId({ key, revision }) {
  return `${key} ${revision}`;
}

/**
 * @param {{key: Uint8Array, revision: number}} kv
 * @param {Uint8Array} prefix
 */
function keyRow({ key, revision }, prefix) {
  const cell = el("td", { class: "preview" }, "…");
  return {
    key,
    hasValue: false,
    isInQueue: false,
    element: el("tr", null,
      el("td", { class: "mono" }, el("a", { href: route.change({ key, prefix: "" }), "data-action": toBase64(key) }, nameBelow(key, prefix))),
      cell, el("td", { class: "number", "data-sort": revision }, revisionTime(revision)), numberCell(revision)),
    /**
     * @param {ReturnType<typeof keyValue>} kv
     * @param {string} preview
     */
    showValue(kv, preview) {
      this.hasValue = true;
      this.isInQueue = isLockKey(kv) && folderLength(key) === prefix.length;
      fill(cell, preview || "(empty)");
    },
  };
}

/**
 * Shows the holder of a lock or election in `place`, and the clients that wait. The oldest key holds the lock (etcd
 * `client/v3/concurrency`).
 * @param {HTMLElement} place
 * @param {Map<string, HTMLElement>} clients The earlier elements with the clients, which stay until the members respond.
 * @param {Uint8Array} prefix
 * @param {import("./api.js").Options} options
 */
async function showQueue(place, clients, prefix, options) {
  const reply = await call("kv/range", { ...prefixRange(prefix), sort_target: "CREATE", sort_order: "ASCEND", limit: QUEUE_MAX }, options);
  const queue = (reply.kvs ?? []).map(keyValue).filter(isLockKey);
  // The candidates of an election write their names or addresses into their keys.
  const names = await previews(queue.map(({ value }) => value), options);
  const leases = await Promise.all(queue.map(({ lease }) => readLease(lease, options).catch((error) => {
    // The lease can have keys that the user may not read.
    if (!/permission denied/.test(error.message)) throw error;
    return readLease(lease, options, false);
  })));
  const known = new Map(clients);
  clients.clear();
  for (const { lease } of queue) clients.set(lease, known.get(lease) ?? el("span", null, "…"));
  const others = Number(reply.count ?? 0) - queue.length;
  keepFocus(place, () => fill(place, queue.length > 0 && el("section", { class: "card", "aria-label": "Lock" },
    el("h2", null, "Lock or election"),
    el("ol", null, queue.map((kv, i) => el("li", null, i ? "Waits: " : el("strong", null, "Holds it: "),
      names[i] && [el("code", null, names[i]), ", "], "lease ", leaseLink(kv.lease, leases[i]), otherKeys(leases[i], kv.key),
      `, since revision ${number(kv.created)}`, el("div", null, "Client: ", clients.get(kv.lease))))),
    others > 0 && el("p", null, `… and ${count(others, "other client")} after them`),
    el("p", { class: "note" }, CLIENTS_NOTE))));
  showClients(new Map(clients), options.signal);
}

/** Returns links to the other keys of a client with a lock, because they often contain its name. */
function otherKeys(lease, lockKey) {
  const keys = (lease?.keys ?? []).filter((key) => !equal(key, lockKey));
  const link = (key) => el("a", { href: route.change({ key, prefix: "" }), "data-action": `other ${toBase64(key)}` }, name(key));
  return keys.length > 0 && [
    ", with the keys ", keys.slice(0, KEYS_MAX).map((key, i) => [i > 0 && ", ", link(key)]),
    keys.length > KEYS_MAX && ` and ${number(keys.length - KEYS_MAX)} more`,
  ];
}
