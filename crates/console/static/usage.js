// Which prefixes, clients and users cause the load of the members, and what the store contains.

import { button, el, fill, keepFocus, loading, stackRow, update as updateElement } from "./dom.js";
import { EMPTY, folderLength, fromBase64, nameText, toBase64 } from "./bytes.js";
import { call } from "./api.js";
import { duration, name, nameBelow, number, size } from "./format.js";
import { live } from "./live.js";
import { callMembers, followCluster } from "./members.js";
import { treemap } from "./treemap.js";
import { numberCell, tableHead } from "./table.js";
import { readRules, rulesTable } from "./limits.js";
import { tenantsTable } from "./tenants.js";
import * as route from "./route.js";

export const title = "Usage";

/** The period for the activity "Now", and the time between two reads of that since the start. */
const PERIOD_MS = 2000;

/** The time after which a measurement is late. It waits two seconds for a member that does not respond. */
const PATIENCE_MS = 8000;

/** The pause between two measurements of the sizes, which visit all keys. */
const STORAGE_MS = 5000;

/** The columns with their fields, which are the columns of `quoratectl top`. */
const COLUMNS = [
  ["Load", "load"], ["Reads", "reads"], ["Writes", "writes"], ["Deletions", "deletes"], ["Read", "read-bytes"],
  ["Written", "written-bytes"], ["Events", "events"], ["Slow", "slow-requests"],
];

/** Returns the text of a cell: a rate during `seconds`, or a sum if that is 0. Slow requests are always counted. */
function amount(row, field, seconds) {
  const isRate = seconds > 0 && field !== "slow-requests";
  const value = row[field] * (seconds > 0 && !isRate ? seconds : 1);
  return `${field.endsWith("-bytes") ? size(Math.round(value)) : number(Math.round(value * 10) / 10)}${isRate ? "/s" : ""}`;
}

export function open(main, state) {
  const tabs = [["", "Activity"], ["storage", "Storage"], ["limits", "Limits"]];
  const links = tabs.map(([tab, label]) => el("a", { href: route.link("usage", { tab }) }, label));
  const body = el("div", { class: "fill" });
  let stop = new AbortController();
  fill(main, el("div", { class: "page full" }, el("h1", null, "Usage"), el("nav", { class: "tabs", "aria-label": "Usage" }, links), body));

  function update(next) {
    const tab = route.text(next, "tab");
    links.forEach((link, i) => {
      if (tabs[i][0] === tab) link.setAttribute("aria-current", "page");
      else link.removeAttribute("aria-current");
    });
    stop.abort();
    stop = new AbortController();
    const show = tab === "storage" ? storage : tab === "limits" ? limits : activity;
    show(body, next, stop.signal);
  }

  update(state);
  return { update, close: () => stop.abort() };
}

function activity(body, state, signal) {
  const group = route.text(state, "by") || "PREFIX";
  const groups = [["PREFIX", "Key prefix"], ["CLIENT", "Client"], ["USER", "User"]];
  const labels = COLUMNS.map(([label]) => label);
  const otherLabel = group === "PREFIX" ? "Main client" : "Main prefix";
  const columns = [groups.find(([value]) => value === group)?.[1] ?? "", otherLabel, ...labels];
  const rows = el("tbody");
  const status = el("p", { class: "status" }, el("span", { class: "loading" }, "Measuring …"));
  const member = route.text(state, "member");
  const members = el("select", { "aria-label": "Member", "data-action": "member" }, el("option", { value: "" }, "All members"));
  members.addEventListener("change", () => route.go(route.change({ member: members.value })));
  followCluster((cluster) => {
    if (!cluster) return;
    updateElement(members, el("option", { value: "" }, "All members"), cluster.members.map(({ id, name: label }) => el("option", { value: id }, label)));
    members.value = member;
  }, signal);
  const isNow = route.text(state, "time") === "now";
  keepFocus(body, () => fill(body,
    el("div", { class: "bar" }, members, segments("Group by", groups, group, "by"),
      segments("Time", [["", "Since the start"], ["now", "Now"]], isNow ? "now" : "", "time")),
    status, el("div", { class: "scroll", role: "region", tabindex: 0, "aria-label": "Activity" }, el("table", { class: "stack inline" }, tableHead(columns, labels), rows)),
    el("p", { class: "note" }, "Load is an estimate of the member's work: a put of a small value is 1. Events are changes that the member has sent to watchers. A prefix with little load is added to its parent, as in quoratectl top. “No prefix” stands for the rest: keys without a slash, and requests for all keys, such as searches in this console. Each member only counts its own clients.")));
  live(async (options) => {
    // The members send the figures of a period at its end.
    const reply = await call("console/activity", { group, period: isNow ? PERIOD_MS : 0, member }, options);
    const { missing } = reply;
    if (missing.length === reply.member_count) throw new Error(`There are no figures from ${missing.join(", ") || "this member"}. Only running members of Quorate measure their usage.`);
    const seconds = reply.period / 1000;
    const start = reply.member_count > 1 ? "each member" : `the member ${duration(seconds)} ago`;
    updateElement(status, isNow ? `The last ${Math.round(seconds)} seconds` : `Since the start of ${start}`,
      ", including the requests of this console", missing.length > 0 && `. No figures from ${missing.join(", ")}`,
      reply.row_count > reply.rows.length && `. The table has the busiest ${reply.rows.length} of ${number(reply.row_count)} rows`);
    const found = reply.rows.map((row) => activityRow(columns, row, group, isNow ? seconds : 0));
    const none = member ? "This member had no requests." : missing.length ? "The other members had no requests." : "There were no requests.";
    updateElement(rows, found.length ? found : el("tr", null, el("td", { colspan: COLUMNS.length + 2, class: "empty" }, none)));
  }, { signal, every: isNow ? 0 : PERIOD_MS, patience: PATIENCE_MS });
}

/** Returns buttons of which one is pressed. They set a parameter of the address, which is omitted for the first one. */
function segments(label, choices, chosen, parameter) {
  return el("div", { role: "group", "aria-label": label, class: "segments" }, choices.map(([value, text], i) =>
    button(text, () => route.go(route.change({ [parameter]: i ? value : "" })), { "aria-pressed": String(value === chosen), "data-action": `${parameter} ${value}` })));
}

function activityRow(columns, row, group, seconds) {
  const prefix = fromBase64(row.prefix);
  // Calls without keys have the name of their method instead.
  const byPrefix = prefix.at(-1) === 0x2f ? el("a", { href: route.link("keys", { prefix }), "data-action": nameText(prefix) }, name(prefix)) : nameText(prefix);
  const other = [row.client, row.user].filter(Boolean).join(", ");
  const [first, second] = group === "PREFIX" ? [byPrefix || el("span", { class: "note" }, "no prefix"), other]
    : [(group === "CLIENT" ? row.client : row.user) || "unknown", byPrefix];
  return stackRow(columns, el("th", { scope: "row", class: "mono" }, first), el("td", { class: "mono" }, second),
    ...COLUMNS.map(([, field]) => el("td", { class: "number", "data-sort": row[field] ?? 0 }, amount(row, field, seconds))));
}

/**
 * Shows the tenants, the other rules, and the clients that members have recently delayed or rejected.
 * @param {HTMLElement} body
 * @param {unknown} _state
 * @param {AbortSignal} signal
 */
function limits(body, _state, signal) {
  const counts = ["Delayed", "Rejected", "Reported"];
  const columns = ["Client", "Limit", "Member", ...counts];
  const rows = el("tbody");
  const status = el("p", { class: "status" }, el("span", { class: "loading" }, "Measuring …"));
  const [tenants, rules] = [el("div"), el("div")];
  fill(body, tenants, rules, status,
    el("div", { class: "scroll", role: "region", tabindex: 0, "aria-label": "Limits" }, el("table", { class: "stack inline" }, tableHead(columns, counts), rows)),
    el("p", { class: "note" }, "Under overload, each client gets a fair share. To set further limits, use ", el("code", null, "quoratectl limit"), "."));
  live(async (options) => {
    const [results, all] = await Promise.all([callMembers("limits/effects", {}, options), readRules(options)]);
    const table = await tenantsTable(all, options);
    signal.throwIfAborted();
    const section = (title, content) => content && el("section", null, el("h2", null, title), el("div", { class: "scroll" }, content));
    updateElement(tenants, section("Tenants", table));
    updateElement(rules, section("Rules", rulesTable(all)));
    const missing = results.filter(({ error }) => error).map((result) => result.name);
    if (missing.length === results.length) throw results[0].error;
    updateElement(status, "Clients that have reached a limit within the last minute.", missing.length > 0 && ` No figures from ${missing.join(", ")}.`);
    const found = results.flatMap((result) => (result.reply?.rows ?? []).map((row) => stackRow(columns,
      el("th", { scope: "row", class: "mono" }, row.client), el("td", null, row.limit), el("td", null, result.name),
      ...counts.map((label) => numberCell(row[label.toLowerCase()] ?? 0)))));
    updateElement(rows, found.length ? found : el("tr", null, el("td", { colspan: columns.length, class: "empty" }, "No request was delayed or rejected.")));
  }, { signal, every: PERIOD_MS, patience: PATIENCE_MS });
}

/** The columns with sizes. */
const SIZES = ["Keys", "Size", "Old revisions", "Writes"];

/** Returns the figures of a row. `bytes` includes old revisions. */
function sizes({ keys, bytes, old_bytes: old, writes }) {
  return { keys, bytes: bytes + old, old, writes };
}

function storage(body, state, signal) {
  const prefix = state.parameters.get("prefix") ?? EMPTY;
  if (!body.querySelector(".treemap")) fill(body, loading("Measuring …"));
  live(async (options) => {
    const reply = await call("console/storage", { prefix: toBase64(prefix) }, options);
    signal.throwIfAborted();
    updateElement(body, storageView(reply, prefix, route.text(state, "by") || "size"));
  }, { signal, every: STORAGE_MS, patience: PATIENCE_MS, isCostly: true });
}

/**
 * @param {{rows: any[], total: any, missing: string[]}} reply
 * @param {Uint8Array} prefix
 * @param {string} by
 */
function storageView({ rows, total: all, missing }, prefix, by) {
  const items = rows.map((row) => {
    const key = fromBase64(row.prefix);
    const isFolder = key.at(-1) === 0x2f;
    // Members count writes for the part of a key up to the last slash.
    return { ...sizes(row), key, isFolder, label: name(key.subarray(prefix.length)), writes: isFolder ? row.writes : 0 };
  });
  const link = (item) => (item.isFolder ? route.change({ prefix: item.key }) : route.link("keys", { key: item.key }));
  const total = sizes(all);
  const omitted = total.bytes - items.reduce((sum, item) => sum + item.bytes, 0);
  const parent = prefix.subarray(0, folderLength(prefix));
  const columns = ["Prefix", ...SIZES];
  return [
    el("div", { class: "bar" },
      prefix.length > 0 && el("a", { href: route.change({ prefix: parent }) }, "↑ Up"),
      el("strong", { class: "mono" }, prefix.length ? name(prefix) : "All keys"),
      el("span", null, `${number(total.keys)} keys, ${size(total.bytes - total.old)}, and ${size(total.old)} of old revisions`),
      el("span", { class: "grow" }),
      segments("Picture shows", [["size", "Size"], ["writes", "Writes"]], by, "by")),
    treemap(items, total, by === "size" ? "bytes" : "writes", link),
    el("p", { class: "note" }, `A larger area and a stronger colour mean more ${by === "size" ? "bytes, including old revisions" : "writes"}. Writes are requests that have changed keys since the start of each member. They are counted for prefixes, not for single keys.`,
      missing.length > 0 && ` The writes of ${missing.join(", ")} are missing.`),
    omitted > 0 && el("p", null, `The table has the ${items.length} largest rows. The others have ${size(omitted)}.`),
    el("div", { class: "scroll" }, el("table", { class: "stack inline" },
      tableHead(columns, SIZES),
      el("tbody", null, items.map((item) => stackRow(columns,
        el("th", { scope: "row", class: "mono" }, el("a", { href: link(item), "data-action": nameText(item.key) }, nameBelow(item.key, prefix))),
        numberCell(item.keys), numberCell(item.bytes, size), numberCell(item.old, size), numberCell(item.writes, item.isFolder ? number : () => "")))))),
  ];
}
