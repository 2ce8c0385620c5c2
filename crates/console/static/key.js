// The panel of a key: its value, its properties, and its history.

import { button, el, fill, loading, update } from "./dom.js";
import { copyButton } from "./dialog.js";
import { EMPTY, nameText, toBase64 } from "./bytes.js";
import { commandLine, getCommand } from "./command.js";
import { createKey } from "./create.js";
import { editKey, isEditable } from "./edit.js";
import { describe, editCommand, needsKubectl } from "./kubernetes.js";
import { historyView } from "./history.js";
import { restoreRange } from "./restore.js";
import { call } from "./api.js";
import { leaseLink, readLease, showClients } from "./lease.js";
import { live } from "./live.js";
import { number, name, size } from "./format.js";
import { removeKey } from "./remove.js";
import { fileName, valueView } from "./value.js";
import { may, mayChangeAny } from "./rights.js";
import { revisionTime } from "./times.js";
import { separator } from "./separator.js";
import * as explore from "./explore.js";
import * as route from "./route.js";

/**
 * Returns the parts of a key as links to the folders above it.
 * @param {Uint8Array} key
 */
export function breadcrumb(key) {
  const parts = [];
  let start = 0;
  for (let i = 0; i < key.length - 1; i += 1) {
    if (key[i] !== separator()) continue;
    const folder = key.slice(0, i + 1);
    parts.push(el("a", { href: route.change({ key: "", prefix: folder, tab: "" }) }, name(key.slice(start, i + 1))));
    start = i + 1;
  }
  return el("h1", { class: "key-name" }, parts, el("span", null, name(key.slice(start))));
}

/**
 * @typedef {object} Found
 * @property {ReturnType<typeof explore.keyValue> | null} kv
 * @property {Awaited<ReturnType<typeof explore.lastState>>} last The state of a deleted key before its deletion.
 * @property {import("./kubernetes.js").Description} description
 */

/** Shows a key. A new value would interrupt the reader, so the panel only reports a change. */
export function keyPanel(pane, key, { signal, revision, refresh }) {
  const body = el("div", { class: "key-body" }, loading());
  const facts = el("dl", { class: "facts" });
  const tools = el("div", { class: "tools" });
  const tabs = ["value", "history"].map((tab) =>
    el("a", { href: route.change({ tab: tab === "value" ? "" : tab }) }, tab === "value" ? "Value" : "History"));
  const notice = el("div", { role: "status" });
  const [leaseText, clientText] = [el("dd"), el("dd", null, "…")];
  const panel = el("article", null,
    el("a", { class: "back", href: route.change({ key: "", prefix: "" }) }, "← Keys"),
    el("div", { class: "head" }, breadcrumb(key), tools), notice, facts,
    el("nav", { class: "tabs", "aria-label": "Parts of the key" }, tabs), body);
  fill(pane, panel);
  /** @type {Found} */
  let found;
  let shownTab = null;
  let stop = new AbortController();

  function drawHead() {
    const { kv } = found;
    fill(tools, keyTools(key, found, revision));
    if (!kv) return;
    fill(facts, [
      ["Size", size(kv.bytes)], ["Modified", [`revision ${number(kv.revision)} `, revisionTime(kv.revision)]],
      ["Created", [`revision ${number(kv.created)} `, revisionTime(kv.created)]], ["Version", number(kv.version)],
    ].map(([term, text]) => el("div", null, el("dt", null, term), el("dd", null, text))),
    kv.lease && [el("div", null, el("dt", null, "Lease"), leaseText), el("div", null, el("dt", null, "Client"), clientText)]);
  }

  function showTab() {
    // `history:7` selects the revision 7.
    const state = route.text(route.read(), "tab");
    const [tab, wanted] = state.split(":");
    const isHistory = tab === "history";
    tabs.forEach((link, i) => {
      // The links keep the search, which may have changed since the last call.
      link.href = route.change({ tab: i ? "history" : "" });
      if (Boolean(i) === isHistory) link.setAttribute("aria-current", "page");
      else link.removeAttribute("aria-current");
    });
    if (state === shownTab) return;
    shownTab = state;
    stop.abort();
    stop = new AbortController();
    if (!isHistory) {
      fill(body, valueTab(key, found, revision));
      return;
    }
    const onselect = (selected) => {
      // The view already shows it.
      shownTab = selected ? `history:${selected}` : "history";
      route.go(route.change({ tab: shownTab }), true);
    };
    historyView(body, key, { signal: AbortSignal.any([signal, stop.signal]), until: revision, wanted: Number(wanted), onselect });
  }

  live(async (options) => {
    const isFirst = !found;
    if (isFirst) {
      found = await readKey(key, revision, options);
      drawHead();
      panel.addEventListener("route", showTab);
      showTab();
    }
    const { kv } = found;
    // A watch would need a connection for each tab, and browsers have only six for a host.
    const reply = !isFirst && !revision && await call("kv/range", { key: toBase64(key), keys_only: true }, options);
    const lease = kv?.lease && await readLease(kv.lease, options, false);
    if (kv?.lease) {
      update(leaseText, leaseLink(kv.lease, lease));
      showClients(new Map([[kv.lease, clientText]]), signal);
    }
    const current = Number(reply?.kvs?.[0]?.mod_revision ?? 0);
    if (!reply || current === (kv?.revision ?? 0)) return;
    const text = current ? "This key has changed. " : `This key was deleted${lease === null ? ", because its lease has ended" : ""}. `;
    update(notice, el("p", { class: "notice" }, text, button("Refresh", refresh)));
  }, { signal });
}

/**
 * @param {Uint8Array} key
 * @param {number} revision
 * @param {import("./api.js").Options} options
 * @returns {Promise<Found>}
 */
async function readKey(key, revision, options) {
  const { kv } = await explore.get(key, revision, options);
  const last = revision || kv ? null : await explore.lastState(key, options).catch((error) => {
    // Members that run etcd have no history.
    if (!error.isMissing) throw error;
    return null;
  });
  const [description] = await describe([(kv ?? last)?.value ?? EMPTY], options);
  return { kv, last, description };
}

/**
 * @param {Uint8Array} key
 * @param {Found} found
 * @param {number} revision
 */
function keyTools(key, { kv, last, description }, revision) {
  const mayWrite = may("WRITE", key);
  const hasEditor = kv && !needsKubectl(description);
  const restore = (target) => mayWrite && button("Restore this key", () => restoreRange({ key, rangeEnd: EMPTY, revision: target }));
  return [
    copyButton("Copy name", () => nameText(key)),
    revision ? kv && restore(revision) : [
      hasEditor && mayWrite && button("Edit", () => editKey(kv, Boolean(description.object)), { "aria-keyshortcuts": "e", class: "edit" }),
      hasEditor && isEditable(kv.value) && mayChangeAny() && button("Duplicate", () => createKey(key, kv.value, Boolean(kv.lease))),
      kv && mayWrite && button("Delete", () => removeKey(kv), { class: "danger delete", "aria-keyshortcuts": "d" }),
    ],
    last && restore(last.until),
  ];
}

/**
 * @param {Uint8Array} key
 * @param {Found} found
 * @param {number} revision
 */
function valueTab(key, { kv, last, description }, revision) {
  if (!kv && !last) {
    return el("p", { class: "empty" },
      revision ? `This key did not exist at revision ${number(revision)}. ` : "This key does not exist. ",
      el("a", { href: route.change({ tab: "history" }) }, "See its history"), " to restore an earlier value.");
  }
  const { form, encryption_key: encryptionKey, object } = description;
  return [
    last && el("p", null, `This key was deleted at revision ${number(last.until + 1)}. Its last value:`),
    form && !object && el("p", { class: "notice" }, `This value is ${form} by the API server${encryptionKey ? `, with the key ${encryptionKey}` : ""}.`),
    valueView((kv ?? last).value, description, fileName(key)), commandLine(getCommand(key, last?.until ?? revision)),
    kv && !revision && needsKubectl(description) && [
      el("p", null, `Kubernetes has to check changes of its objects. Edit this one with kubectl${object ? ":" : "."}`),
      object && commandLine(editCommand(object)),
    ],
  ];
}
