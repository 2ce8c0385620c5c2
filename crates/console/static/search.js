// The results of a search, which appear while the server still searches.

import { el, fill, update } from "./dom.js";
import { notify } from "./dialog.js";
import { EMPTY, equal } from "./bytes.js";
import * as explore from "./explore.js";
import { entrySize, name, number } from "./format.js";
import { errorText, isAborted } from "./api.js";
import { VirtualList } from "./virtual.js";

/** A search of millions of keys is not late before this time. */
const SEARCH_MS = 30_000;

export class SearchResults {
  /** `onopen(entry)` is called when the user chooses a key. */
  constructor({ onopen }) {
    this.onopen = onopen;
    this.status = el("p", { class: "status", role: "status" });
    const rows = el("div", { role: "listbox", "aria-label": "Search results", class: "tree" });
    this.list = new VirtualList(rows, {
      render: (index) => this.row(index),
      onactivate: (index) => this.entries[index] && onopen(this.entries[index]),
    });
    this.element = el("div", { class: "results", hidden: true }, this.status, rows);
    this.element.focus = () => rows.focus();
    this.entries = [];
    this.request = "";
    this.words = [];
    /** The words that are marked in the rows. */
    this.shownWords = this.words;
    /** The key that the page shows. */
    this.selected = EMPTY;
    this.stop = new AbortController();
  }

  /** Marks a key as selected. */
  select(key) {
    this.selected = key;
    this.list.update();
  }

  /** Gives the focus to the row of a key. */
  focusRow(key) {
    this.list.focusRow(this.entries.findIndex((entry) => equal(entry.key, key)));
  }

  clear() {
    this.stop.abort();
    this.request = "";
    this.entries = [];
    this.list.update(0);
  }

  /** Makes the next search read the keys again, also with the same request. */
  refresh() {
    this.request = "";
  }

  /** Starts a search, and stops the previous one. */
  search(request) {
    const id = JSON.stringify({ ...request, prefix: Array.from(request.prefix) });
    if (id === this.request) return;
    this.stop.abort();
    this.request = id;
    this.words = request.text.split(" ").filter(Boolean);
    this.stop = new AbortController();
    this.list.active = -1;
    fill(this.status, el("span", { class: "loading" }, "Searching …"));
    const { signal } = this.stop;
    explore.follow(async (options, isFirst) => {
      // Like a first search, with as many results as the user has loaded.
      const limit = isFirst ? undefined : Math.max(explore.SEARCH_RESULTS, this.entries.length);
      await this.read({ ...request, limit }, EMPTY, options, isFirst);
    }, { signal, revision: request.revision, isCostly: true, patience: SEARCH_MS });
  }

  /**
   * Reads the results after the name `after`. With `showsProgress`, they appear while the member searches.
   * @param {Uint8Array} after
   * @param {import("./api.js").Options} options
   * @param {boolean} showsProgress
   */
  async read(request, after, options, showsProgress) {
    // The old results stay visible until the first part of the response arrives.
    let entries = after.length ? this.entries : [];
    let [searched, more] = [0, false];
    this.next = null;
    for await (const part of explore.search({ ...request, after }, options)) {
      entries = entries.concat(part.entries);
      ({ searched, more } = part);
      if (!showsProgress) continue;
      // Later pages only count the keys that they have searched themselves.
      fill(this.status, after.length ? `${number(entries.length)} found …` : `${number(entries.length)} found, ${number(searched)} searched …`);
      this.show(entries);
    }
    if (options.signal.aborted) return;
    this.show(entries);
    const readNext = () => this.read({ ...request, limit: undefined }, entries.at(-1).key, options, true);
    if (more) this.next = () => readNext().catch((error) => !isAborted(error) && notify(errorText(error)));
    const advice = request.deleted ? "Check the spelling, or search below another prefix."
      : "Check the spelling, or select \u201cDeleted keys\u201d.";
    const end = after.length ? "" : ` in ${number(searched)} keys`;
    update(this.status, more ? `The first ${number(entries.length)} results; scroll for more`
      : entries.length ? `${number(entries.length)} found${end}` : `No key found${end}. ${advice}`);
  }

  /** Replaces the results, unless they are the same. */
  show(entries) {
    const isSame = (entry, i) => equal(entry.key, this.entries[i].key) && entry.modified === this.entries[i].modified && entry.isDeleted === this.entries[i].isDeleted;
    if (entries.length === this.entries.length && entries.every(isSame) && this.shownWords === this.words) return;
    [this.entries, this.shownWords] = [entries, this.words];
    this.list.update(entries.length);
  }

  row(index) {
    const entry = this.entries[index];
    // The last row is visible, so the next page is needed.
    if (index === this.entries.length - 1 && this.next) {
      const { next } = this;
      this.next = null;
      next();
    }
    const isSelected = equal(entry.key, this.selected);
    const classes = ["row leaf", isSelected && "selected", entry.isDeleted && "deleted"];
    return el("div", {
      role: "option", class: classes.filter(Boolean).join(" "), "aria-selected": String(index === this.list.active), "aria-current": isSelected && "true",
    },
    el("span", { class: "name" }, name(entry.key, this.words)),
    el("span", { class: "detail" }, entry.isDeleted ? "deleted" : entrySize(entry.bytes)));
  }
}
