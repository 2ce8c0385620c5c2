// Which prefixes, clients and users cause the load of the members, and what the store contains.

import { button, el, fill, keepFocus, stackRow } from "./dom.js";
import { problem } from "./dialog.js";
import { EMPTY, folderLength, fromBase64, nameText, startsWith, toBase64 } from "./bytes.js";
import { call, isAborted } from "./api.js";
import { duration, hexId, name, nameBelow, number, size } from "./format.js";
import { callMembers } from "./members.js";
import { pause } from "./timer.js";
import { treemap } from "./treemap.js";
import { numberCell, tableHead } from "./table.js";
import { rulesTable } from "./limits.js";
import * as route from "./route.js";

export const title = "Usage";

/** The period for the activity "Now", and the time between two reads of that since the start. */
const PERIOD_MS = 2000;

/** Rows of the table with the activity. */
const ROWS_MAX = 50;

/** The columns with their fields in the rows of the service Usage. */
const COLUMNS = [
  ["Load", "load"], ["Reads", "reads"], ["Writes", "writes"], ["Deletions", "deletes"], ["Read", "read_bytes"],
  ["Written", "written_bytes"], ["Events", "events"], ["Slow", "slow_requests"],
];

/** Returns the text of a cell: an amount per second, or the sum if `seconds` is 0. */
function amount(row, field, seconds) {
  const isRate = seconds > 0 && field !== "slow_requests";
  const value = Number(row[field] ?? 0) / (isRate ? seconds : 1);
  return `${field.endsWith("_bytes") ? size(Math.round(value)) : number(Math.round(value * 10) / 10)}${isRate ? "/s" : ""}`;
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
    show(body, next, stop.signal).catch((error) => {
      if (isAborted(error)) return;
      fill(body, error.isMissing ? el("p", { class: "empty" },
        "This member is etcd, which does not measure its usage. Choose a member that runs Quorate.") : problem(error, () => update(next)));
    });
  }

  update(state);
  return { update, close: () => stop.abort() };
}

async function activity(body, state, signal) {
  const group = route.text(state, "by") || "PREFIX";
  const groups = [["PREFIX", "Key prefix"], ["CLIENT", "Client"], ["USER", "User"]];
  const labels = COLUMNS.map(([label]) => label);
  const otherLabel = group === "PREFIX" ? "Main client" : "Main prefix";
  const columns = [groups.find(([value]) => value === group)?.[1] ?? "", otherLabel, ...labels];
  const rows = el("tbody");
  const status = el("p", { class: "status" }, "Measuring …");
  const member = route.text(state, "member");
  const members = el("select", { "aria-label": "Member", "data-action": "member" }, el("option", { value: "" }, "All members"));
  members.addEventListener("change", () => route.go(route.change({ member: members.value })));
  call("cluster/member/list", { linearizable: false }, { signal }).then(({ members: all }) => {
    members.append(...all.map(({ ID, name: label }) => el("option", { value: ID }, label || hexId(ID))));
    members.value = member;
  }, () => {});
  const isNow = route.text(state, "time") === "now";
  keepFocus(body, () => fill(body,
    el("div", { class: "bar" }, members, segments("Group by", groups, group, "by"),
      segments("Time", [["", "Since the start"], ["now", "Now"]], isNow ? "now" : "", "time")),
    status, el("div", { class: "scroll", role: "region", tabindex: 0, "aria-label": "Activity" }, el("table", { class: "stack inline" }, tableHead(columns, labels), rows)),
    el("p", { class: "note" }, "Load is an estimate of the member's work: a put of a small value is 1. Events are changes that the member has sent to watchers. “No prefix” stands for keys without a slash, and for requests for all keys, such as searches in this console. Each member only counts its own clients.")));
  for (;;) {
    // The member sends the figures of a period at its end.
    const request = { group, period: isNow ? PERIOD_MS : 0, limit: ROWS_MAX };
    const results = member ? [{ reply: await call("usage/activity", request, { signal, member }) }]
      : await callMembers("usage/activity", request, { signal });
    signal.throwIfAborted();
    const replies = results.flatMap(({ reply }) => reply ?? []);
    if (!replies.length) throw results[0].error;
    const missing = results.filter(({ error }) => error).map((result) => result.name);
    const seconds = Math.max(...replies.map(({ period }) => Number(period ?? 0))) / 1000;
    const start = results.length > 1 ? "each member" : `the member ${duration(seconds)} ago`;
    fill(status, isNow ? `The last ${Math.round(seconds)} seconds` : `Since the start of ${start}`,
      ", including the requests of this console", missing.length > 0 && `. No figures from ${missing.join(", ")}`);
    const found = sumRows(replies, group).map((row) => activityRow(columns, row, group, isNow ? seconds : 0));
    const none = member ? "This member had no requests." : missing.length ? "The other members had no requests." : "There were no requests.";
    keepFocus(rows, () => fill(rows, found.length ? found
      : el("tr", null, el("td", { colspan: COLUMNS.length + 2, class: "empty" }, none))));
    await pause(isNow ? 0 : PERIOD_MS, signal);
  }
}

/**
 * Adds the rows of several members that have the same prefix, client or user. The other names in a sum are those of its
 * busiest row.
 * @param {{rows?: Record<string, any>[]}[]} replies
 * @param {string} group
 */
function sumRows(replies, group) {
  const byLoad = (a, b) => (b.load ?? 0) - (a.load ?? 0);
  const sums = new Map();
  for (const row of replies.flatMap(({ rows }) => rows ?? []).sort(byLoad)) {
    const id = row[group.toLowerCase()];
    const sum = sums.get(id);
    if (sum) for (const [, field] of COLUMNS) sum[field] = Number(sum[field] ?? 0) + Number(row[field] ?? 0);
    else sums.set(id, row);
  }
  return [...sums.values()].sort(byLoad).slice(0, ROWS_MAX);
}

/** Returns buttons of which one is pressed. They set a parameter of the address, which is omitted for the first one. */
function segments(label, choices, chosen, parameter) {
  return el("div", { role: "group", "aria-label": label, class: "segments" }, choices.map(([value, text], i) =>
    button(text, () => route.go(route.change({ [parameter]: i ? value : "" })), { "aria-pressed": String(value === chosen), "data-action": `${parameter} ${value}` })));
}

function activityRow(columns, row, group, seconds) {
  const prefix = fromBase64(row.prefix);
  const byPrefix = prefix.length ? el("a", { href: route.link("keys", { prefix }), "data-action": nameText(prefix) }, name(prefix)) : "";
  const other = [row.client, row.user].filter(Boolean).join(", ");
  const [first, second] = group === "PREFIX" ? [byPrefix || el("span", { class: "note" }, "no prefix"), other]
    : [(group === "CLIENT" ? row.client : row.user) || "unknown", byPrefix];
  return stackRow(columns, el("th", { scope: "row", class: "mono" }, first), el("td", { class: "mono" }, second),
    ...COLUMNS.map(([, field]) => el("td", { class: "number", "data-sort": row[field] ?? 0 }, amount(row, field, seconds))));
}

/**
 * Shows the clients that members have recently delayed or rejected.
 * @param {HTMLElement} body
 * @param {unknown} _state
 * @param {AbortSignal} signal
 */
async function limits(body, _state, signal) {
  const counts = ["Delayed", "Rejected", "Reported"];
  const columns = ["Client", "Limit", "Member", ...counts];
  const rows = el("tbody");
  const status = el("p", { class: "status" }, "Measuring …");
  const rules = el("div");
  fill(body, rules, status,
    el("div", { class: "scroll", role: "region", tabindex: 0, "aria-label": "Limits" }, el("table", { class: "stack inline" }, tableHead(columns, counts), rows)),
    el("p", { class: "note" }, "Under overload, each client gets a fair share. To set further limits, use ", el("code", null, "quoratectl limit"), "."));
  for (;;) {
    const [results, table] = await Promise.all([callMembers("limits/effects", {}, { signal }), rulesTable({ signal })]);
    signal.throwIfAborted();
    fill(rules, table);
    const missing = results.filter(({ error }) => error).map((result) => result.name);
    if (missing.length === results.length) throw results[0].error;
    fill(status, "Clients that have reached a limit within the last minute.", missing.length > 0 && ` No figures from ${missing.join(", ")}.`);
    const found = results.flatMap((result) => (result.reply?.rows ?? []).slice(0, ROWS_MAX).map((row) => stackRow(columns,
      el("th", { scope: "row", class: "mono" }, row.client), el("td", null, row.limit), el("td", null, result.name),
      ...counts.map((label) => numberCell(row[label.toLowerCase()] ?? 0)))));
    fill(rows, found.length ? found : el("tr", null, el("td", { colspan: columns.length, class: "empty" }, "No request was delayed or rejected.")));
    await pause(PERIOD_MS, signal);
  }
}

/** The columns with sizes. */
const SIZES = ["Keys", "Size", "Old revisions", "Writes"];

/** Returns the changes since the start of each member, as `{prefix, writes}`. The prefixes end with a slash. */
async function writeCounts(signal) {
  const results = await callMembers("usage/activity", { group: "PREFIX", limit: 1000 }, { signal });
  // Members that run etcd or do not respond have no figures.
  return results.flatMap(({ reply }) => reply?.rows ?? [])
    .map((row) => ({ prefix: fromBase64(row.prefix), writes: Number(row.writes ?? 0) + Number(row.deletes ?? 0) }));
}

/** Returns the figures of a row. `bytes` includes old revisions. */
function sizes(row) {
  const old = Number(row.old_bytes ?? 0);
  return { keys: Number(row.keys ?? 0), bytes: Number(row.bytes ?? 0) + old, old };
}

async function storage(body, state, signal) {
  const prefix = state.parameters.get("prefix") ?? EMPTY;
  const by = route.text(state, "by") || "size";
  if (!body.querySelector(".treemap")) fill(body, el("p", { class: "empty" }, "Measuring …"));
  const [stored, active] = await Promise.all([
    // Most keys start with a slash, so with a depth of 1, there would be a single row.
    call("usage/storage", { prefix: toBase64(prefix), limit: 200, depth: prefix.length ? 1 : 2 }, { signal }),
    writeCounts(signal),
  ]);
  // `writeCounts` does not fail when the user opens another tab, whose content must stay.
  signal.throwIfAborted();
  const writes = (key) => active.reduce((sum, row) => (startsWith(row.prefix, key) ? sum + row.writes : sum), 0);
  const items = (stored.rows ?? []).map((row) => {
    const key = fromBase64(row.prefix);
    const isFolder = key.at(-1) === 0x2f;
    return {
      ...sizes(row), key, isFolder, label: name(key.subarray(prefix.length)),
      // Members count them for the part of a key up to the last slash.
      writes: isFolder ? writes(key) : 0,
    };
  });
  const link = (item) => (item.isFolder ? route.change({ prefix: item.key }) : route.link("keys", { key: item.key }));
  const total = { ...sizes(stored.total ?? {}), writes: items.reduce((sum, item) => sum + item.writes, 0) };
  const parent = prefix.subarray(0, folderLength(prefix));
  const columns = ["Prefix", ...SIZES];
  keepFocus(body, () => fill(body,
    el("div", { class: "bar" },
      prefix.length > 0 && el("a", { href: route.change({ prefix: parent }) }, "↑ Up"),
      el("strong", { class: "mono" }, prefix.length ? name(prefix) : "All keys"),
      el("span", null, `${number(total.keys)} keys, ${size(total.bytes - total.old)}, and ${size(total.old)} of old revisions`),
      el("span", { class: "grow" }),
      segments("Picture shows", [["size", "Size"], ["writes", "Writes"]], by, "by")),
    treemap(items, total, by === "size" ? "bytes" : "writes", link),
    el("p", { class: "note" }, `A larger area and a stronger colour mean more ${by === "size" ? "bytes, including old revisions" : "writes"}. Writes are requests that have changed keys since the start of each member. They are counted for prefixes, not for single keys.`),
    el("div", { class: "scroll" }, el("table", { class: "stack inline" },
      tableHead(columns, SIZES),
      el("tbody", null, items.map((item) => stackRow(columns,
        el("th", { scope: "row", class: "mono" }, el("a", { href: link(item) }, nameBelow(item.key, prefix))),
        numberCell(item.keys), numberCell(item.bytes, size), numberCell(item.old, size), numberCell(item.writes, item.isFolder ? number : () => ""))))))));
}
