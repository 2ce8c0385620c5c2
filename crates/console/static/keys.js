// The view of keys: a search and the tree on the left, the chosen key or folder on the right.

import { button, el, fill, newId } from "./dom.js";
import { notify } from "./dialog.js";
import { errorText } from "./api.js";
import { EMPTY, equal, fromText, nameText, parseName } from "./bytes.js";
import { createKey } from "./create.js";
import { folderPanel } from "./folder.js";
import { keyPanel } from "./key.js";
import { number } from "./format.js";
import { summaryPanel } from "./summary.js";
import { SearchResults } from "./search.js";
import { Tree } from "./tree.js";
import { importKeys } from "./transfer.js";
import { mayChangeAny } from "./rights.js";
import { separator, separatorMenu } from "./separator.js";
import * as route from "./route.js";

export const title = "Keys";

/** The open folders of the tree while the page shows another view. */
let openFolders = [];

export function open(main, state) {
  const results = new SearchResults({ onopen: openEntry });
  const tree = new Tree({ onopen: openEntry, onerror: showError, open: openFolders });
  const detail = el("section", { class: "detail-pane", "aria-label": "Details" });
  const text = el("input", {
    type: "search", id: "search", placeholder: "Search names", "aria-label": "Search names", autocomplete: "off",
    spellcheck: "false", "aria-keyshortcuts": "/",
  });
  const prefix = el("input", {
    "aria-label": "Only below this prefix", placeholder: "all keys", autocomplete: "off", spellcheck: "false", id: newId("in"),
  });
  const thisFolder = button("This folder", () => {
    prefix.value = nameText(folder());
    typed();
  });
  const scope = el("div", { class: "scope", hidden: true }, el("label", { for: prefix.id }, "Below"), prefix, thisFolder);
  const deleted = el("input", { type: "checkbox" });
  const newKey = button("New key", () => createKey(folder()), { title: "New key (n)" });
  const importFile = button("Import", importKeys);
  const side = el("section", { class: "side-pane", "aria-label": "Keys" },
    el("h1", { class: "offscreen" }, title),
    el("div", { class: "search" }, text, newKey, importFile),
    scope, tree.element, results.element,
    el("div", { class: "foot" },
      el("label", { class: "check" }, deleted, "Deleted keys"), separatorMenu(refresh),
      el("span", { class: "grow" }), button("Refresh", refresh, { class: "quiet", title: "Refresh (r)" })));
  fill(main, el("div", { class: "panes" }, side, detail));

  /** The name and the revision of the key or folder in `detail`, as text. */
  let shown = null;
  /** The search in the fields, which change only if the address has another one: the user may be typing. */
  let fieldsText = null;
  let stop = new AbortController();
  let timer = 0;

  function openEntry(entry) {
    route.go(route.change({ key: entry.isFolder ? "" : entry.key, prefix: entry.isFolder ? entry.key : "", tab: "" }));
  }

  /** Returns the folder that new keys and searches start in. */
  function folder() {
    const { parameters } = route.read();
    const key = parameters.get("key");
    return parameters.get("prefix") ?? key?.subarray(0, key.lastIndexOf(separator()) + 1) ?? EMPTY;
  }

  function showError(error) {
    const { revision } = tree.options;
    if (!revision || !error.isMissingRevision) {
      notify(errorText(error));
      return;
    }
    const reason = /future/.test(error.message) ? "does not exist yet" : "was removed by a compaction";
    notify(`Revision ${number(revision)} ${reason}.`);
    route.go(route.change({ at: "" }), true);
  }

  function refresh() {
    shown = null;
    tree.load();
    results.refresh();
    update(route.read());
  }

  function options(next) {
    return { revision: Number(route.text(next, "at")) || 0, deleted: Boolean(route.text(next, "deleted")) };
  }

  function update(next) {
    const { revision, deleted: withDeleted } = options(next);
    deleted.checked = withDeleted;
    if (revision !== tree.options.revision) shown = null;
    if (revision !== tree.options.revision || withDeleted !== tree.options.deleted) tree.load(options(next));
    const query = route.text(next, "q");
    const below = next.parameters.get("in") ?? EMPTY;
    const wanted = `${query} ${nameText(below)}`;
    if (fieldsText !== wanted) {
      fieldsText = wanted;
      text.value = query;
      prefix.value = nameText(below);
    }
    thisFolder.hidden = !folder().length || equal(folder(), below);
    const isSearch = Boolean(query) || below.length > 0;
    scope.hidden = !isSearch;
    const isTreeBack = tree.element.hidden && !isSearch;
    const hadFocus = results.element.contains(document.activeElement);
    newKey.hidden = revision > 0 || !mayChangeAny();
    importFile.hidden = newKey.hidden;
    tree.element.hidden = isSearch;
    results.element.hidden = !isSearch;
    if (isSearch) results.search({ text: query, prefix: below, ...options(next) });
    else results.clear();
    const key = next.parameters.get("key");
    const prefixKey = next.parameters.get("prefix");
    const name = JSON.stringify([key && nameText(key), prefixKey && nameText(prefixKey), revision]);
    const isBack = main.classList.contains("has-detail") && !key && !prefixKey;
    const previous = tree.selected;
    main.classList.toggle("has-detail", Boolean(key ?? prefixKey));
    if (isTreeBack || !equal(tree.selected, key ?? prefixKey ?? EMPTY)) tree.reveal(key ?? prefixKey ?? EMPTY);
    if (!equal(results.selected, key ?? EMPTY)) results.select(key ?? EMPTY);
    if (isTreeBack && hadFocus) tree.element.focus();
    // In a narrow window, the list was hidden.
    if (isBack && !detail.checkVisibility()) (isSearch ? results : tree).focusRow(previous);
    if (name !== shown) {
      shown = name;
      stop.abort();
      stop = new AbortController();
      const context = { signal: stop.signal, revision, refresh };
      if (key) keyPanel(detail, key, context);
      else if (prefixKey) folderPanel(detail, prefixKey, context);
      else summaryPanel(detail, context);
    } else {
      // The links keep the search, which may have changed since they were created.
      const search = { q: next.parameters.get("q"), in: next.parameters.get("in"), deleted: next.parameters.get("deleted") };
      for (const link of detail.querySelectorAll("a[href^='#keys']")) {
        link.href = route.link("keys", { ...Object.fromEntries(route.read(link.hash).parameters), ...search });
      }
      detail.firstElementChild?.dispatchEvent(new Event("route"));
    }
  }

  function typed() {
    clearTimeout(timer);
    // Each letter starts a search, except for letters that are typed quickly after each other.
    timer = setTimeout(() => {
      const below = parseName(prefix.value);
      fieldsText = `${text.value} ${nameText(below)}`;
      route.go(route.change({ q: fromText(text.value), in: below }), true);
    }, 60);
  }

  text.addEventListener("input", () => {
    if (scope.hidden) prefix.value = "";
    typed();
  });
  prefix.addEventListener("input", typed);
  deleted.addEventListener("change", () => route.go(route.change({ deleted: deleted.checked })));
  text.addEventListener("keydown", (event) => {
    if (event.key === "ArrowDown" || event.key === "Enter") {
      event.preventDefault();
      (results.element.hidden ? tree.element : results.element).focus();
    }
  });
  addEventListener("keys-changed", refresh);
  tree.load(options(state));
  update(state);

  return {
    update,
    close() {
      removeEventListener("keys-changed", refresh);
      clearTimeout(timer);
      stop.abort();
      tree.stop.abort();
      openFolders = tree.openFolders();
      results.clear();
    },
    shortcuts: {
      n: () => !newKey.hidden && newKey.click(),
      r: refresh,
      t: () => (results.element.hidden ? tree.element : results.element).focus(),
    },
  };
}
