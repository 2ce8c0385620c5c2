// All leases with their remaining time and their keys.

import { button, el, fill, keepFocus, stackRow } from "./dom.js";
import { problem } from "./dialog.js";
import { call, isAborted } from "./api.js";
import { folderLength, nameText } from "./bytes.js";
import { count, duration, hexId, name, number } from "./format.js";
import { CLIENTS_NOTE, leaseClients, lockOwners, readLease, revokeLease, timeLeft } from "./lease.js";
import { pause } from "./timer.js";
import { preview } from "./value.js";
import { tableHead } from "./table.js";
import { may } from "./rights.js";
import * as route from "./route.js";

export const title = "Leases";

/** Leases that are read at once. */
const PAGE = 100;
/** Keys that are shown for each lease. */
const KEYS_MAX = 5;
/** Leases whose keys are searched. Each one needs a request. */
const SEARCHED_MAX = 1000;
/** Bytes of the longest value of a lock that is shown. */
const NAME_MAX = 100;
/** Time after the end of a lease until the list is read again. Others often end at the same time. */
const EXPIRED_MS = 1000;

const COLUMNS = ["Lease", "Time left", "Keys", "Client", "Actions"];

export function open(main, state) {
  const stop = new AbortController();
  const { signal } = stop;
  const status = el("p", { class: "status", role: "status" }, "Loading …");
  const rows = el("tbody");
  const more = el("div");
  const filter = el("input", { type: "search", id: "search", placeholder: "Lease id or key", "aria-label": "Lease id or key", value: route.text(state, "id") });
  filter.addEventListener("input", () => route.go(route.change({ id: filter.value.trim().toLowerCase() }), true));
  fill(main, el("div", { class: "page" },
    el("div", { class: "bar" }, el("h1", null, "Leases"), el("span", { class: "grow" }), filter, button("Refresh", () => load())),
    status,
    el("div", { class: "scroll" }, el("table", { class: "stack" }, tableHead(COLUMNS), rows)),
    more, el("p", { class: "note" }, CLIENTS_NOTE)));
  let ids = [];
  /** The names of the keys of each lease in lower case, as promises. */
  const names = new Map();
  /** The number of the last drawing. Earlier ones, whose responses were slower, must not replace it. */
  let drawing = 0;
  /** Stops the clocks of the listed leases. */
  let clocks = new AbortController();

  async function load() {
    try {
      const reply = await call("lease/leases", {}, { signal });
      ids = (reply.leases ?? []).map(({ ID }) => ID);
      names.clear();
      await draw();
    } catch (error) {
      if (!isAborted(error)) fill(status, problem(error, load));
    }
  }

  /** Returns the leases with a text in their id or in the name of a key. */
  async function search(text) {
    const matches = await Promise.all(ids.map(async (id, i) => {
      if (hexId(id).includes(text)) return true;
      if (i >= SEARCHED_MAX) return false;
      if (!names.has(id)) {
        names.set(id, readLease(id, { signal }).then((lease) => (lease?.keys ?? []).map((key) => nameText(key).toLowerCase())));
      }
      return (await names.get(id)).some((key) => key.includes(text));
    }));
    return ids.filter((_, i) => matches[i]);
  }

  async function draw(from = 0) {
    drawing += 1;
    const current = drawing;
    const wanted = route.text(route.read(), "id");
    const matching = await search(wanted);
    if (current !== drawing) return;
    const leases = await Promise.all(matching.slice(from, from + PAGE).map((id) => readLease(id, { signal })));
    const owners = await lockOwners(leases.filter(Boolean), { signal });
    if (current !== drawing) return;
    if (!from) {
      clocks.abort();
      clocks = new AbortController();
    }
    const clock = { signal: AbortSignal.any([signal, clocks.signal]), onexpired: () => expired(current) };
    const holders = new Set(Array.from(owners.values(), (owner) => owner?.lease));
    const holdersFirst = leases.filter(Boolean).sort((a, b) => Number(holders.has(b.id)) - Number(holders.has(a.id)));
    const clients = leaseClients(holdersFirst.map(({ id }) => id), { signal });
    const elements = holdersFirst.map((lease) => row(lease, owners, clock, clients(lease.id)));
    if (from) rows.append(...elements);
    else keepFocus(rows, () => fill(rows, elements));
    const unsearched = ids.length > SEARCHED_MAX ? ` (searched only the keys of ${number(SEARCHED_MAX)} leases)` : "";
    fill(status, ids.length ? `${count(ids.length, "lease")}${wanted ? `, ${number(matching.length)} with “${wanted}”${unsearched}` : ""}`
      : "There are no leases. Clients create them for locks, elections and keys that expire.");
    const rest = matching.length - from - PAGE;
    fill(more, rest > 0 && button(`Show ${number(Math.min(rest, PAGE))} more`, () => update(from + PAGE)));
  }

  function update(from) {
    return draw(from).catch((error) => !isAborted(error) && fill(status, problem(error, load)));
  }

  /** Reads the list again: another client can have the lock of an expired lease. `listed` is the drawing that shows it. */
  async function expired(listed) {
    await pause(EXPIRED_MS, signal).catch(() => {});
    // `load` lists only the first page, so it must not replace several.
    if (listed !== drawing || rows.childElementCount > PAGE) return;
    // With a new number, other leases that have expired do not read the list again.
    drawing += 1;
    load();
  }

  function row(lease, owners, clock, clients) {
    const { keys } = lease;
    return stackRow(COLUMNS,
      el("th", { scope: "row", class: "mono" }, hexId(lease.id)),
      el("td", { "data-sort": lease.ttl }, timeLeft(lease, (left) => `${duration(left)} of ${duration(lease.granted)}`, clock)),
      el("td", { class: "mono" }, keys.slice(0, KEYS_MAX).map((key) => el("div", null,
        el("a", { href: route.link("keys", { key }) }, name(key)), lockState(lease, key, owners))),
        keys.length > KEYS_MAX && el("span", { class: "note" }, `and ${count(keys.length - KEYS_MAX, "other key")}`),
        !keys.length && el("span", { class: "note" }, "none")),
      el("td", null, clients),
      el("td", { class: "tools" }, keys.every((key) => may("WRITE", key)) && button("Revoke", () => revoke(lease.id), { class: "danger", "data-action": `revoke ${lease.id}` })));
  }

  /** Reads the keys of the lease again, because the question before a revocation depends on their number. */
  async function revoke(id) {
    try {
      const lease = await readLease(id, { signal });
      if (lease) revokeLease(lease, load);
      else load();
    } catch (error) {
      if (!isAborted(error)) fill(status, problem(error, load));
    }
  }

  function lockState(lease, key, owners) {
    const owner = owners.get(nameText(key.subarray(0, folderLength(key))));
    if (!owner) return null;
    if (owner.lease !== lease.id) return el("span", { class: "tag" }, " waits for the lock");
    // Clients often write their name into the key.
    const hasName = owner.bytes > 0 && owner.bytes <= NAME_MAX;
    return el("span", { class: "tag" }, " holds the lock", hasName && [": ", el("strong", null, preview(owner.value))]);
  }

  load();
  return {
    update: (next) => {
      if (document.activeElement !== filter) filter.value = route.text(next, "id");
      update();
    },
    close: () => stop.abort(), shortcuts: { r: load },
  };
}
