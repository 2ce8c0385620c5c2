// A live list of changes, with filters.

import { button, el, fill } from "./dom.js";
import { EMPTY, fromText, nameText, parseName, prefixRange, toText } from "./bytes.js";
import { ApiError, call, stream } from "./api.js";
import { count, name, number, size } from "./format.js";
import { keyValue } from "./explore.js";
import { live } from "./live.js";
import { previews } from "./value.js";
import { VirtualList } from "./virtual.js";
import { readablePrefix } from "./rights.js";
import { revisionTime } from "./times.js";
import { pause as wait } from "./timer.js";
import * as route from "./route.js";

export const title = "Changes";

/** Changes that stay in the list. */
const CHANGES_MAX = 5000;
/** Revisions whose changes are listed at first. The member sends them as events, which also count in its usage. */
const RECENT_REVISIONS = 50;
/** The factor by which "Earlier changes" extends them. */
const EARLIER_FACTOR = 10;
/** A watch that ends continues at once on a new connection, if it has lasted for this time. */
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
  const rows = el("div", { role: "listbox", "aria-label": "Changes", class: "feed" });
  let all = [];
  let shown = [];
  let seen = 0;
  /** The first revision whose changes are listed; 0 while that is not known. */
  let start = 0;
  /** The revision with which the watch continues. */
  let next = 0;
  /** The first revision that no compaction has removed, as far as it is known. */
  let oldest = 1;
  /** The number of earlier revisions whose changes are requested. */
  let recent = RECENT_REVISIONS;
  /** Whether the watch has had the time to send the earlier changes. */
  let isLoaded = false;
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
    fill(status, paused && "Paused. ", !isLoaded && !seen ? el("span", { class: "loading" }, "Loading …")
      : words.length && seen ? [searched, end || " “Earlier changes” searches further."]
      : [seen ? `${count(seen, "change")} ${since}.` : `No changes ${since}. New ones appear here as they happen.`, end]);
    if (start) earlier.disabled = isFull || start <= oldest;
  }

  function drawSoon() {
    if (!paused) frame ||= requestAnimationFrame(draw);
  }

  function setPaused(isPaused) {
    paused = isPaused;
    fill(pause, paused ? "Continue" : "Pause");
    draw();
  }

  /** Starts a new list with the recent changes. */
  function watch() {
    stop.abort();
    stop = new AbortController();
    [all, seen, start, next, isLoaded] = [[], 0, 0, 0, false];
    setPaused(false);
    let isWatching = false;
    // A watch at a member without a leader stays silent, so a read checks that the list is current.
    const refreshNow = live(async (options) => {
      const now = await currentRevision(range, options);
      if (isWatching) return;
      next ||= Math.max(oldest, now + 1 - recent);
      start ||= next;
      drawSoon();
      isWatching = true;
      const startedAt = performance.now();
      const receiving = receive(options).finally(() => {
        isWatching = false;
        // Proxies close idle connections, nginx after a minute.
        if (performance.now() - startedAt > RECONNECT_MS) refreshNow(true);
      });
      await Promise.race([receiving, wait(RECONNECT_MS)]);
      options.signal.throwIfAborted();
      isLoaded = true;
      drawSoon();
    }, { signal: stop.signal });
  }

  /**
   * Adds the changes from the revision `next` on, until the watch ends.
   * @param {import("./api.js").Options} options
   */
  async function receive(options) {
    const request = { ...prefixRange(range), filters: filter ? [filter] : [], start_revision: next };
    for await (const reply of stream("watch", { create_request: request }, options)) {
      const compacted = Number(reply.compact_revision ?? 0);
      if (compacted) {
        // A list with a gap would look complete.
        [all, seen, oldest, next, start] = [[], 0, compacted, compacted, compacted];
        drawSoon();
        return receive(options);
      }
      if (reply.canceled) throw new ApiError(200, 0, reply.cancel_reason || "The member has ended the watch.");
      if (!reply.events?.length) continue;
      const events = reply.events.slice(-CHANGES_MAX).map(({ type, kv }) => ({ ...keyValue(kv), isDeleted: type === "DELETE" }));
      const texts = await previews(events.map(({ value }) => value), options);
      options.signal.throwIfAborted();
      // Only a preview stays in memory.
      const changes = events.map((event, i) => ({ ...event, value: null, preview: texts[i], search: (toText(event.key) ?? nameText(event.key)).toLowerCase() }));
      next = changes.at(-1).revision + 1;
      seen += reply.events.length;
      all = changes.reverse().concat(all).slice(0, CHANGES_MAX);
      drawSoon();
    }
  }

  function clear() {
    if (seen) [all, seen, start] = [[], 0, all[0].revision + 1];
    draw();
  }

  function update(wanted) {
    range = wanted.parameters.get("prefix")?.length ? wanted.parameters.get("prefix") : readablePrefix();
    filter = route.text(wanted, "kind");
    if (document.activeElement !== prefix) prefix.value = nameText(range);
    if (document.activeElement !== text) text.value = route.text(wanted, "q");
    kind.value = filter;
    recent = Math.max(RECENT_REVISIONS, Number(route.text(wanted, "recent")) || 0);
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
    status, rows));
  update(state);
  return { update, close: () => stop.abort(), shortcuts: { p: () => setPaused(!paused), t: () => rows.focus() } };
}

/** Returns the current revision. Unlike a watch, this call asks a user without a login to log in. */
async function currentRevision(range, options) {
  const { key } = prefixRange(range);
  const reply = await call("kv/range", { key, keys_only: true }, options);
  return Number(reply.header.revision);
}
