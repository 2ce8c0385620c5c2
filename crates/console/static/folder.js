// The panel of a folder: all keys with a prefix.

import { button, el, fill, tableHead } from "./dom.js";
import { problem } from "./dialog.js";
import { equal, prefixRange, toBase64, toText } from "./bytes.js";
import { breadcrumb } from "./key.js";
import { call, isAborted } from "./api.js";
import { commandLine, prefixCommand } from "./command.js";
import { count, hexId, name, nameBelow, number } from "./format.js";
import { createKey } from "./create.js";
import { keyValue } from "./explore.js";
import { CLIENTS_NOTE, leaseClients, leaseLink, readLease } from "./lease.js";
import { removePrefix } from "./remove.js";
import { restoreFolder, restorePrefix } from "./restore.js";
import { preview } from "./value.js";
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
  let reply;
  try {
    reply = await call("kv/range", { ...prefixRange(prefix), limit: SHOWN, keys_only: true, revision }, { signal });
  } catch (error) {
    if (!isAborted(error)) fill(body, problem(error));
    return;
  }
  const total = Number(reply.count ?? 0);
  const keys = (reply.kvs ?? []).map(keyValue);
  const now = Number(reply.header.revision);
  fill(tools, revision ? button("Restore these keys", () => restorePrefix(prefix, revision)) : [
    button("New key", () => createKey(prefix)),
    button("Restore …", () => restoreFolder(prefix, now)),
    total > 0 && button("Delete all", () => removePrefix(prefix).catch((error) => fill(body, problem(error))), { class: "danger" }),
  ]);
  const values = new Map();
  const row = ({ key, revision: modified }) => {
    const value = el("td", { class: "preview" }, "…");
    values.set(String(key), value);
    return el("tr", null,
      el("td", { class: "mono" }, el("a", { href: route.change({ key, prefix: "" }) }, nameBelow(key, prefix))),
      value, el("td", { class: "number" }, number(modified)));
  };
  fill(body,
    el("p", { class: "summary" }, el("strong", null, count(total, "key")), !revision && [
      " · ", el("a", { href: route.link("changes", { prefix }) }, "Watch changes"),
      " · ", el("a", { href: route.link("usage", { tab: "storage", prefix }) }, "Show sizes")]),
    // Leases have no history.
    !revision && await lockQueue(keys, prefix, signal),
    keys.length > 0 && el("div", { class: "scroll" }, el("table", null,
      tableHead(["Key", "Value", "Revision"], ["Revision"]),
      el("tbody", null, keys.map(row)))),
    total > keys.length && el("p", { class: "note" }, `The first ${keys.length} keys. The tree and the search have all of them.`),
    commandLine(prefixCommand("get", prefix, revision ? `--rev=${revision}` : "")));
  try {
    for (let i = 0; i < keys.length; i += VALUES) {
      const range = { ...prefixRange(prefix), key: toBase64(keys[i].key), limit: VALUES, revision: revision || now };
      const { kvs } = await call("kv/range", range, { signal });
      for (const { key, value } of kvs.map(keyValue)) fill(values.get(String(key)), value.length ? preview(value) : "(empty)");
    }
  } catch (error) {
    if (!isAborted(error)) body.append(problem(error));
  }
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
