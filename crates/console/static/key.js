// The panel of a key: its value, its properties, and its history.

import { button, el, fill } from "./dom.js";
import { copyButton, problem } from "./dialog.js";
import { EMPTY, nameText, toBase64 } from "./bytes.js";
import { commandLine, getCommand } from "./command.js";
import { createKey } from "./create.js";
import { editKey, isEditable } from "./edit.js";
import { editCommand, prepare } from "./kubernetes.js";
import { historyView, lastState } from "./history.js";
import { restoreRange } from "./restore.js";
import { call, isAborted } from "./api.js";
import { leaseClients, leaseLink, readLease } from "./lease.js";
import { number, name, size } from "./format.js";
import { pause } from "./timer.js";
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

/** Time between two reads that detect a change by another client. */
const POLL_MS = 4000;

export async function keyPanel(pane, key, { signal, revision, refresh }) {
  const body = el("div", { class: "key-body" }, el("p", { class: "empty" }, "Loading …"));
  const facts = el("dl", { class: "facts" });
  const tools = el("div", { class: "tools" });
  const tabs = ["value", "history"].map((tab) =>
    el("a", { href: route.change({ tab: tab === "value" ? "" : tab }) }, tab === "value" ? "Value" : "History"));
  const notice = el("div", { role: "status" });
  const panel = el("article", null,
    el("a", { class: "back", href: route.change({ key: "", prefix: "" }) }, "← Keys"),
    el("div", { class: "head" }, breadcrumb(key), tools), notice, facts,
    el("nav", { class: "tabs", "aria-label": "Parts of the key" }, tabs), body);
  fill(pane, panel);

  /** The key, or `kv: null` if it does not exist. */
  let found;
  /** The state of a deleted key before its deletion. */
  let last;
  try {
    found = await explore.get(key, revision, { signal });
    // Members that run etcd have no history.
    if (!revision && !found.kv) last = await lastState(key, { signal }).catch(() => null);
    await prepare((found.kv ?? last)?.value);
  } catch (error) {
    if (!isAborted(error)) fill(body, problem(error));
    return;
  }
  const { kv } = found;
  const isEarlierRevision = revision > 0;
  const kubectl = kv && editCommand(kv.value);
  const mayWrite = may("WRITE", key);
  const restore = (target) => mayWrite && button("Restore this key", () => restoreRange({ key, rangeEnd: EMPTY, revision: target }));
  fill(tools,
    copyButton("Copy name", () => nameText(key)),
    !isEarlierRevision && kv && !kubectl && mayWrite && button("Edit", () => editKey(kv), { "aria-keyshortcuts": "e", class: "edit" }),
    !isEarlierRevision && kv && !kubectl && isEditable(kv.value) && mayChangeAny() && button("Duplicate", () => createKey(key, kv.value, Boolean(kv.lease))),
    !isEarlierRevision && kv && mayWrite && button("Delete", () => removeKey(kv), { class: "danger delete", "aria-keyshortcuts": "d" }),
    isEarlierRevision && kv && restore(revision),
    last && restore(last.until));
  if (kv) {
    const lease = el("dd");
    fill(facts, [
      ["Size", size(kv.bytes)], ["Modified", [`revision ${number(kv.revision)} `, revisionTime(kv.revision)]],
      ["Created", [`revision ${number(kv.created)} `, revisionTime(kv.created)]], ["Version", number(kv.version)],
    ].map(([term, text]) => el("div", null, el("dt", null, term), el("dd", null, text))),
    kv.lease && el("div", null, el("dt", null, "Lease"), lease));
    if (kv.lease) {
      facts.append(el("div", null, el("dt", null, "Client"), el("dd", null, leaseClients([kv.lease], { signal })(kv.lease))));
      readLease(kv.lease, { signal }, false).then((current) => fill(lease, leaseLink(kv.lease, current, { signal })), () => {});
    }
  }
  let shown = null;
  let stop = new AbortController();
  const show = () => {
    // `history:7` selects the revision 7.
    const state = route.text(route.read(), "tab");
    const [tab, wanted] = state.split(":");
    const isHistory = tab === "history";
    tabs.forEach((tab, i) => {
      // The links keep the search, which may have changed since the last call.
      tab.href = route.change({ tab: i ? "history" : "" });
      if (Boolean(i) === isHistory) tab.setAttribute("aria-current", "page");
      else tab.removeAttribute("aria-current");
    });
    if (state === shown) return;
    shown = state;
    stop.abort();
    stop = new AbortController();
    if (isHistory) {
      const onselect = (selected) => {
        // The view already shows it.
        shown = selected ? `history:${selected}` : "history";
        route.go(route.change({ tab: shown }), true);
      };
      historyView(body, key, { signal: AbortSignal.any([signal, stop.signal]), until: revision, wanted: Number(wanted), onselect });
    } else if (kv) {
      fill(body, valueView(kv.value, fileName(key)), commandLine(getCommand(key, revision)),
        kubectl && !isEarlierRevision && [el("p", null, "Kubernetes has to check changes of its objects. Edit this one with kubectl:"), commandLine(kubectl)]);
    } else if (last) {
      fill(body, el("p", null, `This key was deleted at revision ${number(last.until + 1)}. Its last value:`),
        valueView(last.value, fileName(key)), commandLine(getCommand(key, last.until)));
    } else {
      fill(body, el("p", { class: "empty" },
        isEarlierRevision ? `This key did not exist at revision ${number(revision)}. ` : "This key does not exist. ",
        el("a", { href: route.change({ tab: "history" }) }, "See its history"), " to restore an earlier value."));
    }
  };
  panel.addEventListener("route", show);
  show();
  if (isEarlierRevision) return;
  const current = await waitForChange(key, kv?.revision ?? 0, signal);
  if (current === null) return;
  const isExpired = !current && kv.lease && !await readLease(kv.lease, { signal, isBackground: true }, false).catch(() => true);
  const text = current ? "This key has changed. " : `This key was deleted${isExpired ? ", because its lease has ended" : ""}. `;
  fill(notice, el("p", { class: "notice" }, text, button("Refresh", refresh)));
}

/**
 * Waits until a key has another revision, and returns it; 0 means that the key was deleted. Returns `null` if the user leaves
 * the page before.
 */
async function waitForChange(key, revision, signal) {
  const request = { key: toBase64(key), keys_only: true };
  while (!signal.aborted) {
    // A watch would need a connection for each tab, and browsers have only six for a host.
    await pause(POLL_MS, signal).catch(() => {});
    const reply = await call("kv/range", request, { signal, isBackground: true }).catch(() => null);
    const current = Number(reply?.kvs?.[0]?.mod_revision ?? 0);
    if (reply && current !== revision) return current;
  }
  return null;
}
