// The panel of a folder: all keys with a prefix.

import { button, el, fill, keepFocus } from "./dom.js";
import { problem } from "./dialog.js";
import { equal, prefixEnd, prefixRange, toBase64, toText } from "./bytes.js";
import { breadcrumb } from "./key.js";
import { call, isAborted } from "./api.js";
import { commandLine, prefixCommand } from "./command.js";
import { count, hexId, name, nameBelow, number } from "./format.js";
import { createKey } from "./create.js";
import { follow, keyValue } from "./explore.js";
import { CLIENTS_NOTE, leaseClients, leaseLink, readLease } from "./lease.js";
import { removePrefix } from "./remove.js";
import { restoreFolder, restorePrefix } from "./restore.js";
import { preview } from "./value.js";
import { numberCell, tableHead } from "./table.js";
import { exportFolder } from "./transfer.js";
import { may, mayOpen } from "./rights.js";
import { revisionTime } from "./times.js";
import * as route from "./route.js";

/** Keys that are shown with their values. */
const SHOWN = 50;
/** Values that are read with one request. They can be large. */
const VALUES = 5;
/** Other keys of a client that are shown with its lock. */
const KEYS_MAX = 5;

export async function folderPanel(pane, prefix, { signal, revision }) {
  const body = el("div", { class: "folder-body" }, el("p", { class: "empty" }, "Loading …"));
  const tools = el("div", { class: "tools" });
  fill(pane, el("article", null,
    el("a", { class: "back", href: route.change({ key: "", prefix: "" }) }, "← Keys"),
    el("div", { class: "head" }, breadcrumb(prefix), tools), body));
  if (!may("READ", prefix, prefixEnd(prefix))) {
    fill(body, el("p", { class: "empty" }, "Your roles do not cover this whole folder. The tree has the keys that you may read."));
    return;
  }
  const failed = (error) => !isAborted(error) && body.prepend(problem(error));
  const deleteAll = button("Delete all", () => removePrefix(prefix).catch(failed), { class: "danger" });
  const [total, queue, rows] = [el("strong"), el("div"), el("tbody")];
  const table = el("div", { class: "scroll" }, el("table", null, tableHead(["Key", "Value", "Modified", "Revision"], ["Modified", "Revision"]), rows));
  const note = el("p", { class: "note" }, `The first ${SHOWN} keys. The tree and the search have all of them.`);
  /** The listed rows by `rowId`. Only new ones need a request for their value. */
  let listed = new Map();
  let clocks = new AbortController();
  let now = 0;

  /** @param {import("./api.js").Options} options */
  async function refresh(options) {
    const reply = await call("kv/range", { ...prefixRange(prefix), limit: SHOWN, keys_only: true, revision }, options);
    const keys = (reply.kvs ?? []).map(keyValue);
    if (!now) drawFrame();
    now = Number(reply.header.revision);
    fill(total, count(reply.count, "key"));
    [deleteAll.hidden, table.hidden, note.hidden] = [!keys.length, !keys.length, !reply.more];
    if (keys.length !== listed.size || keys.some((kv) => !listed.has(rowId(kv)))) {
      listed = new Map(keys.map((kv) => [rowId(kv), listed.get(rowId(kv)) ?? keyRow(kv, prefix)]));
      keepFocus(rows, () => fill(rows, Array.from(listed.values(), ({ element }) => element)));
      clocks.abort();
      clocks = new AbortController();
      // Leases have no history.
      if (!revision) fill(queue, await lockQueue(keys, prefix, AbortSignal.any([signal, clocks.signal])));
    }
    for (const row of listed.values()) {
      if (row.hasValue) continue;
      const { kvs } = await call("kv/range", { ...prefixRange(prefix), key: toBase64(row.key), limit: VALUES, revision: revision || now }, options);
      for (const kv of kvs.map(keyValue)) listed.get(rowId(kv))?.showValue(kv.value);
    }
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

  await refresh({ signal }).catch((error) => {
    if (!now) fill(body);
    failed(error);
  });
  if (!revision) follow(refresh, signal);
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
    element: el("tr", null,
      el("td", { class: "mono" }, el("a", { href: route.change({ key, prefix: "" }), "data-action": toBase64(key) }, nameBelow(key, prefix))),
      cell, el("td", { class: "number", "data-sort": revision }, revisionTime(revision)), numberCell(revision)),
    /** @param {Uint8Array} value */
    showValue(value) {
      this.hasValue = true;
      fill(cell, value.length ? preview(value) : "(empty)");
    },
  };
}

/**
 * Shows the owner of a lock or election. Its clients have keys with the id of their lease as name; the oldest key owns the
 * lock (etcd `client/v3/concurrency`).
 */
async function lockQueue(keys, prefix, signal) {
  const id = ({ key }) => toText(key.subarray(prefix.length)) ?? "";
  if (!keys.length || keys.length >= SHOWN || !keys.every((kv) => /^[0-9a-f]{8,16}$/.test(id(kv)))) return null;
  const reply = await call("kv/range", prefixRange(prefix), { signal }).catch(() => ({}));
  const queue = (reply.kvs ?? []).map(keyValue).sort((a, b) => a.created - b.created);
  if (!queue.length || !queue.every((kv) => kv.lease && id(kv) === hexId(kv.lease))) return null;
  const clients = leaseClients(queue.map((kv) => kv.lease), { signal });
  return el("section", { class: "card", "aria-label": "Lock" },
    el("h2", null, "Lock or election"),
    el("ol", null, queue.map((kv, i) => {
      const details = el("span", null, `lease ${hexId(kv.lease)}`);
      readLease(kv.lease, { signal }).then((lease) => fill(details, "lease ", leaseLink(kv.lease, lease, { signal }), otherKeys(lease, kv.key)), () => {});
      return el("li", null, i ? "Waits: " : el("strong", null, "Holds it: "),
        // The candidates of an election write their names or addresses into their keys.
        kv.bytes > 0 && [el("code", null, preview(kv.value)), ", "], details, `, since revision ${number(kv.created)}`,
        el("div", null, "Client: ", clients(kv.lease)));
    })),
    el("p", { class: "note" }, CLIENTS_NOTE));
}

/** Returns links to the other keys of a client with a lock, because they often contain its name. */
function otherKeys(lease, lockKey) {
  const keys = (lease?.keys ?? []).filter((key) => !equal(key, lockKey)).slice(0, KEYS_MAX);
  return keys.length > 0 && [", with the keys ", keys.map((key, i) => [i > 0 && ", ", el("a", { href: route.change({ key, prefix: "" }) }, name(key))])];
}
