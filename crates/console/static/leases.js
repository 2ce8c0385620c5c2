// All leases with their remaining time and their keys. The member finds them, and orders the queues of locks.

import { button, el, fill, keepFocus, stackRow, update } from "./dom.js";
import { notify } from "./dialog.js";
import { call, errorText, isAborted } from "./api.js";
import { fromBase64 } from "./bytes.js";
import { count, duration, hexId, name, number } from "./format.js";
import { CLIENTS_NOTE, readLease, renewalText, revokeLease, showClients } from "./lease.js";
import { live, refreshAll } from "./live.js";
import { tableHead } from "./table.js";
import { may } from "./rights.js";
import * as route from "./route.js";

export const title = "Leases";

/** The leases that are shown at first, and the most that a member sends. */
const [PAGE, SHOWN_MAX] = [100, 1000];

const COLUMNS = ["Lease", "Time left", "Keys", "Client", "Actions"];

export function open(main, state) {
  const stop = new AbortController();
  const { signal } = stop;
  const status = el("p", { class: "status", role: "status" }, el("span", { class: "loading" }, "Loading …"));
  const body = el("tbody");
  const more = el("div");
  const filter = el("input", { type: "search", id: "search", placeholder: "Lease id or key", "aria-label": "Lease id or key", value: route.text(state, "id") });
  filter.addEventListener("input", () => route.go(route.change({ id: filter.value.trim().toLowerCase() }), true));
  fill(main, el("div", { class: "page" },
    el("div", { class: "bar" }, el("h1", null, "Leases"), el("span", { class: "grow" }), filter, button("Refresh", refreshAll)),
    status,
    el("div", { class: "scroll" }, el("table", { class: "stack" }, tableHead(COLUMNS), body)),
    more, el("p", { class: "note" }, CLIENTS_NOTE)));
  let limit = PAGE;
  /** The row of each listed lease, in the member's order. A row stays, so that a refresh does not end a click on its button. */
  let rows = new Map();

  /** @param {import("./api.js").Options} options */
  async function refresh(options) {
    const text = route.text(route.read(), "id");
    const askedAt = performance.now();
    const { rows: leases = [], total = 0, found = 0 } = await call("usage/leases", { text, limit }, options);
    const order = [...rows.keys()].join();
    rows = new Map(leases.map((lease) => [lease.id, drawRow(rows.get(lease.id) ?? emptyRow(lease.id), lease, askedAt)]));
    if ([...rows.keys()].join() !== order) keepFocus(body, () => fill(body, [...rows.values()]));
    showClients(new Map(Array.from(rows, ([id, row]) => [id, row.cells[3]])), signal);
    const rest = found > limit ? found - leases.length : 0;
    update(status, Number(total) ? `${count(total, "lease")}${text ? `, ${number(found)} with “${text}”` : ""}`
      : "There are no leases. Clients create them for locks, elections and keys that expire.",
    rest > 0 && `. The table has the first ${number(leases.length)}, starting with those of locks.`);
    update(more, rest > 0 && (limit < SHOWN_MAX ? button(`Show ${number(Math.min(rest, PAGE))} more`, showMore, { "data-action": "more" })
      : el("p", { class: "note" }, "To see the others, search for an id or a key.")));
  }

  function showMore() {
    limit += PAGE;
    refreshNow();
  }

  function drawRow(row, { id, ttl = 0, granted_ttl: granted = 0, key_count: total = 0, keys = [] }, askedAt) {
    const [, time, names, , tools] = row.cells;
    time.dataset.sort = ttl;
    update(time, `${duration(ttl)} of ${duration(granted)}, ${renewalText({ id, ttl: Number(ttl), granted: Number(granted), askedAt })}`);
    update(names, keys.map(keyLine),
      total > keys.length && el("span", { class: "note" }, `and ${count(total - keys.length, "other key")}`),
      !keys.length && el("span", { class: "note" }, "none"));
    const mayRevoke = keys.every(({ key }) => may("WRITE", fromBase64(key)));
    update(tools, mayRevoke && button("Revoke", () => revoke(id), { class: "danger", "data-action": `revoke ${id}` }));
    return row;
  }

  /** Reads all keys of the lease, because the question before a revocation depends on their number. */
  async function revoke(id) {
    try {
      const lease = await readLease(id, { signal });
      if (lease) revokeLease(lease);
      else notify(`The lease ${hexId(id)} has ended`);
    } catch (error) {
      if (!isAborted(error)) notify(errorText(error));
    }
  }

  const refreshNow = live(refresh, { signal, isCostly: true });
  return {
    update: (next) => {
      if (document.activeElement !== filter) filter.value = route.text(next, "id");
      limit = PAGE;
      refreshNow();
    },
    close: () => stop.abort(),
  };
}

/** @param {string} [id] */
function emptyRow(id) {
  return stackRow(COLUMNS, el("th", { scope: "row", class: "mono" }, hexId(id)), el("td"), el("td", { class: "mono" }), el("td", null, "…"), el("td", { class: "tools" }));
}

/** @param {{key: string, place?: string, value?: string}} leased */
function keyLine({ key, place = "0", value }) {
  const bytes = fromBase64(key);
  const waiting = Number(place) - 1;
  const state = waiting ? ` waits for the lock as number ${number(waiting)}` : " holds the lock";
  return el("div", null, el("a", { href: route.link("keys", { key: bytes }), "data-action": key }, name(bytes)),
    waiting >= 0 && el("span", { class: "tag" }, state, value && [": ", el("strong", null, name(fromBase64(value)))]));
}
