// A live list of changes, with filters.

import { button, el, fill } from "./dom.js";
import { problem } from "./dialog.js";
import { EMPTY, fromText, nameText, parseName, prefixRange, toText } from "./bytes.js";
import { ApiError, call, isAborted, stream } from "./api.js";
import { count, name, number, size } from "./format.js";
import { keyValue } from "./explore.js";
import { preview } from "./value.js";
import { VirtualList } from "./virtual.js";
import { readablePrefix } from "./rights.js";
import { revisionTime } from "./times.js";
import * as route from "./route.js";

export const title = "Changes";

/** Changes that stay in the list. */
const CHANGES_MAX = 5000;
/** Revisions whose changes are listed at first. The member sends them as events, which also count in its usage. */
const RECENT_REVISIONS = 50;
/** The factor by which "Earlier changes" extends them. */
const EARLIER_FACTOR = 10;
/** A watch whose connection is lost continues on a new one, if it has lasted for this time. */
const RECONNECT_MS = 500;

export function open(main, state) {
  const prefix = el("input", { placeholder: "all keys", spellcheck: "false", autocomplete: "off", "aria-label": "Prefix" });
  const text = el("input", { type: "search", id: "search", placeholder: "Part of the name", "aria-label": "Part of the name" });
  const kind = el("select", { "aria-label": "Kind" },
    [["", "Puts and deletions"], ["NODELETE", "Only puts"], ["NOPUT", "Only deletions"]].map(([value, label]) => el("option", { value }, label)));
  const pause = button("Pause", () => setPaused(!paused), { "aria-keyshortcuts": "p" });
  // Screen readers do not announce it, because the number changes all the time.
  const status = el("p", { class: "status" });
  const earlier = button("Earlier changes", () => {
    route.go(route.change({ recent: recent * EARLIER_FACTOR }), true);
  });
  const errors = el("div");
  const rows = el("div", { role: "listbox", "aria-label": "Changes", class: "feed" });
  let all = [];
  let shown = [];
  let seen = 0;
  /** The first revision whose changes are listed; 0 while that is not known. */
  let start = 0;
  /** The first revision that no compaction has removed, as far as it is known. */
  let oldest = 1;
  /** The number of earlier revisions whose changes are requested. */
  let recent = RECENT_REVISIONS;
  let paused = false;
  let frame = 0;
  let stop = new AbortController();
  /** The filters of the server: a prefix and a kind. */
  let [range, filter] = [EMPTY, ""];
  let watched = null;

  const list = new VirtualList(rows, {
    onactivate: (index) => route.go(route.link("keys", { key: shown[index].key, tab: `history:${shown[index].revision}` })),
    render: (index) => {
      const change = shown[index];
      return el("div", { role: "option", "aria-selected": String(index === list.active), class: `row ${change.isDeleted ? "removed" : "added"}` },
        el("span", { class: "number" }, number(change.revision)), revisionTime(change.revision),
        el("span", { class: "kind" }, change.isDeleted ? "delete" : change.version === 1 ? "create" : "put"),
        el("span", { class: "name" }, el("span", null, name(change.key))),
        el("span", { class: "preview" }, change.preview),
        el("span", { class: "detail" }, change.isDeleted ? "" : size(change.bytes)));
    },
  });

  function draw() {
    frame = 0;
    const words = text.value.toLowerCase().split(" ").filter(Boolean);
    const [first, active] = [shown[0], shown[list.active]];
    shown = words.length ? all.filter((change) => words.every((word) => change.search.includes(word))) : all;
    // The rows that the user reads stay where they are.
    const { scrollTop } = rows;
    // The column of the revisions is as wide as the longest one.
    rows.style.setProperty("--digits", number(all[0]?.revision).length);
    list.active = shown.indexOf(active);
    list.update(shown.length);
    if (scrollTop > 0) rows.scrollTop = scrollTop + Math.max(0, shown.indexOf(first)) * list.rowHeight;
    list.draw();
    const since = `since revision ${number(start)}`;
    const isFull = seen >= CHANGES_MAX;
    // The reason why there are no earlier changes.
    const end = isFull ? ` The list has the last ${number(CHANGES_MAX)}: choose a prefix to see earlier ones.`
      : start > oldest ? "" : oldest > 1 ? " Earlier ones were compacted." : " There are no earlier ones.";
    const searched = `${number(shown.length)} found in ${count(all.length, "change")} since revision ${number(isFull ? all.at(-1).revision : start)}.`;
    fill(status, paused && "Paused. ", !start ? "Loading …"
      : words.length && seen ? [searched, end || " “Earlier changes” searches further."]
      : [seen ? `${count(seen, "change")} ${since}.` : `No changes ${since}. New ones appear here as they happen.`, end]);
    if (start) earlier.disabled = isFull || start <= oldest;
  }

  function drawSoon() {
    if (!paused) frame ||= requestAnimationFrame(draw);
  }

  function setPaused(next) {
    paused = next;
    fill(pause, paused ? "Continue" : "Pause");
    draw();
  }

  /** Lists the changes from the revision `next` on; 0 means that a new list starts with the recent changes. */
  async function watch(next = 0) {
    stop.abort();
    stop = new AbortController();
    const { signal } = stop;
    if (!next) [all, seen, start] = [[], 0, 0];
    fill(errors);
    setPaused(paused && next > 0);
    while (!signal.aborted) {
      let createdAt = Infinity;
      try {
        const now = await currentRevision(range, signal);
        next ||= Math.max(oldest, now + 1 - recent);
        start ||= next;
        drawSoon();
        const request = { ...prefixRange(range), filters: filter ? [filter] : [], start_revision: next };
        for await (const reply of stream("watch", { create_request: request }, { signal })) {
          if (reply.created) createdAt = performance.now();
          const compacted = Number(reply.compact_revision ?? 0);
          if (compacted && !seen) {
            [oldest, next, start] = [compacted, compacted, compacted];
            break;
          }
          if (reply.canceled) {
            if (compacted) next = 0;
            throw new ApiError(200, 0, reply.cancel_reason || "The member has ended the watch.");
          }
          const events = (reply.events ?? []).map(({ type, kv }) => {
            const { value, ...change } = keyValue(kv);
            // Only a preview stays in memory.
            return { ...change, isDeleted: type === "DELETE", preview: value.length ? preview(value) : "", search: (toText(change.key) ?? nameText(change.key)).toLowerCase() };
          });
          if (!events.length) continue;
          next = events.at(-1).revision + 1;
          seen += events.length;
          all = events.reverse().concat(all).slice(0, CHANGES_MAX);
          drawSoon();
        }
      } catch (error) {
        if (isAborted(error) || signal.aborted) return;
        // Proxies close idle connections, nginx after a minute.
        if (error.status === 0 && performance.now() - createdAt > RECONNECT_MS) continue;
        fill(errors, problem(error, () => watch(next)));
        return;
      }
    }
  }

  function clear() {
    if (seen) [all, seen, start] = [[], 0, all[0].revision + 1];
    draw();
  }

  function update(next) {
    range = next.parameters.get("prefix")?.length ? next.parameters.get("prefix") : readablePrefix();
    filter = route.text(next, "kind");
    if (document.activeElement !== prefix) prefix.value = nameText(range);
    if (document.activeElement !== text) text.value = route.text(next, "q");
    kind.value = filter;
    recent = Math.max(RECENT_REVISIONS, Number(route.text(next, "recent")) || 0);
    const id = `${filter} ${recent} ${nameText(range)}`;
    if (id !== watched) watch();
    watched = id;
    draw();
  }

  prefix.addEventListener("change", () => route.go(route.change({ prefix: parseName(prefix.value), recent: "" })));
  kind.addEventListener("change", () => route.go(route.change({ kind: kind.value, recent: "" })));
  text.addEventListener("input", () => route.go(route.change({ q: fromText(text.value) }), true));
  fill(main, el("div", { class: "page full" },
    el("h1", null, "Changes"),
    el("div", { class: "bar" }, el("label", { class: "inline" }, "Below ", prefix), text, kind, pause, earlier, button("Clear", clear)),
    errors, status, rows));
  update(state);
  return { update, close: () => stop.abort(), shortcuts: { p: () => setPaused(!paused), t: () => rows.focus() } };
}

/** Returns the current revision. Unlike a watch, this call asks a user without a login to log in. */
async function currentRevision(range, signal) {
  const { key } = prefixRange(range);
  const reply = await call("kv/range", { key, keys_only: true, serializable: true }, { signal });
  return Number(reply.header.revision);
}
