// The tree of keys. A folder is the part of a key up to a separator; keys without one are at the top level. Folders load their
// entries in pages. "Show more" loads the next page, and scrolling does not: otherwise, the user could not reach the
// entries after a large folder.

import { EMPTY, compare, equal, startsWith } from "./bytes.js";
import { el } from "./dom.js";
import * as explore from "./explore.js";
import { entrySize, nameBelow, number } from "./format.js";
import { isAborted } from "./api.js";
import { VirtualList } from "./virtual.js";
import { separator } from "./separator.js";

export class Tree {
  /** `onopen(entry)` is called when the user chooses a key or a folder. The folders with the names `open` are open at first. */
  constructor({ onopen, onerror, open }) {
    this.initiallyOpen = open;
    this.onopen = onopen;
    this.onerror = onerror;
    this.element = el("div", { role: "tree", "aria-label": "Keys", class: "tree" });
    this.list = new VirtualList(this.element, {
      render: (index) => this.row(index),
      onactivate: (index, event) => this.activate(index, event),
      onkey: (event, index) => this.key(event, index),
    });
    /**
     * The visible rows: `{entry, depth, prefix, isOpen}`, or `{next, until, depth, prefix}` for the entries of a folder after
     * the name `next`, which are not loaded. If there is a row after them, its name is `until`.
     */
    this.rows = [];
    this.options = { revision: 0, deleted: false };
    this.selected = EMPTY;
    /** The number of pages that are being loaded. */
    this.requests = 0;
    this.stop = new AbortController();
  }

  /** Loads the tree again. Open folders stay open. */
  load(options = this.options) {
    this.stop.abort();
    this.stop = new AbortController();
    const { signal } = this.stop;
    this.options = options;
    const open = this.openFolders();
    explore.follow(async ({ isBackground }, isFirst) => {
      try {
        return isFirst ? await this.start(open, signal, isBackground) : await this.refresh(signal);
      } catch (error) {
        if (error.isMissingRevision) this.onerror(error);
        throw error;
      }
    }, { signal, revision: options.revision, isCostly: true });
  }

  /**
   * Loads the first rows, and those of the folders with the names `open`.
   * @param {Uint8Array[]} open
   * @param {AbortSignal} signal
   * @param {boolean} isBackground
   */
  async start(open, signal, isBackground) {
    const rows = await this.page(EMPTY, EMPTY, 0, signal, isBackground);
    // A single folder, such as "/", is open at first, because it would hide everything else.
    let onlyRow = onlyFolder(rows);
    for (let i = 0; i < rows.length; i += 1) {
      const { entry, depth } = rows[i];
      if (!entry?.isFolder || !(rows[i] === onlyRow || open.some((key) => equal(key, entry.key)))) continue;
      rows[i].isOpen = true;
      const page = await this.page(entry.key, EMPTY, depth + 1, signal, isBackground);
      if (rows[i] === onlyRow) onlyRow = onlyFolder(page);
      rows.splice(i + 1, 0, ...page);
    }
    this.replaceRows(rows);
    this.reveal(this.selected);
  }

  /**
   * Updates the rows without scrolling. Returns false if the update must be repeated.
   * @param {AbortSignal} signal
   */
  async refresh(signal) {
    if (!this.element.checkVisibility()) return false;
    const [old, open] = [this.rows, this.openFolders()];
    const rows = [];
    const add = async (prefix, depth) => {
      const known = old.filter((row) => equal(row.prefix, prefix));
      for (const row of known.some(({ isFurther }) => isFurther) ? await this.reread(known, signal) : await this.page(prefix, EMPTY, depth, signal, true)) {
        const isOpen = row.entry?.isFolder && open.some((key) => equal(key, row.entry.key));
        rows.push({ ...row, isOpen });
        if (isOpen) await add(row.entry.key, depth + 1);
      }
    };
    await add(EMPTY, 0);
    // The user has opened or closed a folder concurrently.
    if (this.rows !== old || this.requests) return false;
    const text = (all) => all.map(({ entry }) => entry && `${entry.key} ${detailText(entry)}`).join("\n");
    if (text(rows) !== text(old)) this.replaceRows(rows);
    return true;
  }

  /**
   * Returns the present rows for those of a folder with further pages. The entries that are not loaded stay so.
   * @param {AbortSignal} signal
   */
  async reread(known, signal) {
    const [{ prefix, depth }] = known;
    const rows = [];
    /** Adds the entries after the name `after`, up to the name `last`, or up to the end of the folder without it. */
    const add = async (after, last) => {
      for (let next = after; next && !(last && compare(next, last) >= 0);) {
        const page = await this.page(prefix, next, depth, signal, true);
        next = page.at(-1)?.next;
        const wanted = page.filter(({ entry }) => entry && !(last && compare(entry.key, last) > 0));
        rows.push(...wanted.map((row) => ({ ...row, isFurther: true })));
      }
    };
    let after = EMPTY;
    for (const gap of known.filter(({ entry }) => !entry)) {
      await add(after, gap.next);
      rows.push(gap);
      if (!gap.until) return rows;
      // No request starts with a name, so the first entry after a gap stays.
      rows.push(...known.filter(({ entry }) => entry && equal(entry.key, gap.until)));
      after = gap.until;
    }
    await add(after, null);
    return rows;
  }

  /** Returns the names of the open folders. */
  openFolders() {
    return this.rows.length ? this.rows.filter((row) => row.isOpen).map((row) => row.entry.key) : this.initiallyOpen;
  }

  /** Replaces the rows. The active entry stays active, although its position changes. */
  replaceRows(rows) {
    const key = this.rows[this.list.active]?.entry?.key;
    const active = key ? rows.findIndex(({ entry }) => entry && equal(entry.key, key)) : -1;
    if (active >= 0) this.list.active = active;
    this.rows = rows;
    this.list.update(rows.length);
  }

  /** Returns the rows of the next page of a folder. */
  async page(prefix, after, depth, signal, isBackground = false) {
    this.requests += 1;
    const { entries, more } = await explore.list({ prefix, after, ...this.options }, { signal, isBackground })
      .finally(() => { this.requests -= 1; });
    const rows = entries.map((entry) => ({ entry, depth, prefix }));
    if (more) rows.push({ next: entries.at(-1).key, depth, prefix });
    return rows;
  }

  /** Gives the focus to the row of a key or folder. */
  focusRow(key) {
    this.list.focusRow(this.rows.findIndex(({ entry }) => entry && equal(entry.key, key)));
  }

  row(index) {
    const row = this.rows[index];
    const { entry, depth, prefix } = row;
    if (!entry) {
      const more = el("div", { role: "treeitem", class: "row leaf more", "aria-level": depth + 1 },
        el("span", { class: "arrow", "aria-hidden": "true" }), el("span", { class: "name" }, row.isLoading ? "Loading …" : "Show more"));
      more.style.setProperty("--depth", Math.min(depth, 20));
      return more;
    }
    const isSelected = equal(entry.key, this.selected);
    const classes = ["row", entry.isFolder ? "folder" : "leaf"];
    if (isSelected) classes.push("selected");
    if (entry.isDeleted) classes.push("deleted");
    const element = el("div", {
      role: "treeitem", class: classes.join(" "), "aria-level": depth + 1, "aria-selected": String(isSelected),
      "aria-expanded": entry.isFolder ? String(Boolean(row.isOpen)) : null,
    },
    el("span", { class: "arrow", "aria-hidden": "true" }),
    el("span", { class: "name" }, nameBelow(entry.key, prefix)),
    el("span", { class: "detail" }, detailText(entry)));
    element.style.setProperty("--depth", Math.min(depth, 20));
    return element;
  }

  /** Loads a page of missing entries, after the name `after`. */
  async loadMore(row, after = row.next) {
    if (row.isLoading) return;
    row.isLoading = true;
    this.list.update();
    try {
      const rows = await this.page(row.prefix, after, row.depth, this.stop.signal);
      for (const loaded of rows) loaded.isFurther = true;
      const last = rows.at(-1);
      const end = row.until ? rows.findIndex(({ entry }) => entry && compare(entry.key, row.until) >= 0) : -1;
      if (end >= 0) rows.length = end;
      else if (last && !last.entry) last.until = row.until;
      // The entries before `after` are still missing.
      if (after !== row.next) rows.unshift({ ...row, isLoading: false, until: rows[0]?.entry.key ?? row.until });
      const index = this.rows.indexOf(row);
      if (index >= 0) this.replaceRows(this.rows.toSpliced(index, 1, ...rows));
    } catch (error) {
      row.isLoading = false;
      this.list.update();
      if (!isAborted(error)) this.onerror(error);
    }
  }

  activate(index, event) {
    const row = this.rows[index];
    if (!row.entry) {
      this.loadMore(row);
      return;
    }
    if (row.entry.isFolder) {
      const isArrow = event?.target?.closest?.(".arrow");
      // A click on the name of an open folder closes it only if it is already selected. This does not wait for the entries:
      // after a slow response, the user may already have chosen something else.
      if (isArrow || !row.isOpen || equal(row.entry.key, this.selected)) this.toggle(index, !row.isOpen);
      if (isArrow) return;
    }
    this.onopen(row.entry);
  }

  async toggle(index, isOpen) {
    const row = this.rows[index];
    if (!row?.entry?.isFolder || Boolean(row.isOpen) === isOpen) return;
    row.isOpen = isOpen;
    // If the folder is closed and opened again before a response, only the last one counts.
    const page = isOpen ? this.page(row.entry.key, EMPTY, row.depth + 1, this.stop.signal) : null;
    row.loading = page;
    if (!isOpen) {
      let end = index + 1;
      while (end < this.rows.length && this.rows[end].depth > row.depth) end += 1;
      this.replaceRows(this.rows.toSpliced(index + 1, end - index - 1));
      return;
    }
    let rows = [];
    try {
      rows = await page;
    } catch (error) {
      if (row.loading === page) row.isOpen = false;
      if (!isAborted(error)) this.onerror(error);
    }
    const start = this.rows.indexOf(row) + 1;
    if (start > 0 && row.loading === page) this.replaceRows(this.rows.toSpliced(start, 0, ...rows));
  }

  /** Handles the keys of a tree (ARIA Authoring Practices). */
  key(event, index) {
    const row = this.rows[index];
    if (event.key === "ArrowRight") {
      if (row.entry?.isFolder && !row.isOpen) this.toggle(index, true);
      else if (row.isOpen) this.list.select(index + 1);
      return true;
    }
    if (event.key === "ArrowLeft") {
      if (row.isOpen) this.toggle(index, false);
      else {
        let parent = index - 1;
        while (parent >= 0 && this.rows[parent].depth >= row.depth) parent -= 1;
        if (parent >= 0) this.list.select(parent);
      }
      return true;
    }
    return false;
  }

  /** Marks a key as selected, scrolls to it, and opens the folders above it. */
  async reveal(key) {
    this.selected = key;
    /** The folder of which a page was loaded. A second one is not necessary. */
    let searched = null;
    for (let index = 0; key.length && index < this.rows.length; index += 1) {
      const row = this.rows[index];
      const { entry, isOpen } = row;
      if (!entry) {
        const end = key.indexOf(separator(), row.prefix.length);
        const name = end < 0 ? key : key.subarray(0, end + 1);
        if (searched === row.prefix || !startsWith(key, row.prefix) || (row.until && compare(name, row.until) >= 0)) continue;
        searched = row.prefix;
        // A page that starts with similar names.
        const after = name.slice(0, -1);
        await this.loadMore(row, compare(after, row.next) > 0 ? after : undefined);
        index -= 1;
      } else if (equal(entry.key, key)) {
        this.list.select(index);
        break;
      } else if (entry.isFolder && !isOpen && startsWith(key, entry.key)) await this.toggle(index, true);
      // While the entries were loaded, the user has chosen another key.
      if (this.selected !== key) return;
      // Rows are sorted, so the key does not exist.
      if (entry && compare(entry.key, key) > 0) break;
    }
    this.list.update();
  }
}

/** @param {{isFolder: boolean, isDeleted: boolean, isPartial?: boolean, keys: number, bytes: number}} entry */
function detailText({ isFolder, isDeleted, isPartial, keys, bytes }) {
  if (isFolder) return `${number(keys)}${isPartial ? "+" : ""}`;
  return isDeleted ? "deleted" : entrySize(bytes);
}

/** Returns the row of a folder if there is no other folder. */
function onlyFolder(rows) {
  const folders = rows.filter(({ entry }) => entry?.isFolder);
  return folders.length === 1 ? folders[0] : null;
}
