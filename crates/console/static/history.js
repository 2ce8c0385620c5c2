// The revisions of a key, with their differences. The user can restore each of them.

import { button, el, fill, loading } from "./dom.js";
import { problem } from "./dialog.js";
import { EMPTY } from "./bytes.js";
import { moment, number, shortTime, size } from "./format.js";
import { restoreRange } from "./restore.js";
import { displayText, longText, valueDiff } from "./value.js";
import { isAborted } from "./api.js";
import { describe } from "./kubernetes.js";
import { live } from "./live.js";
import { may } from "./rights.js";
import * as explore from "./explore.js";

/**
 * Shows the history of a key in `body`, up to the revision `until` of the store; 0 means now. At first, the change at the
 * revision `wanted` is selected, or the latest one. `onselect(revision)` is called when the user selects another one; 0 is the
 * latest.
 */
export function historyView(body, key, { signal, until, wanted, onselect }) {
  fill(body, loading());
  const list = el("ol", { class: "revisions", "aria-label": "Revisions" });
  const detail = el("div", { class: "revision" });
  const revisions = [];
  let compacted = 0;
  let selected = 0;
  let more = false;

  /** @param {import("./api.js").Options} options */
  const load = async (options) => {
    const before = revisions.at(-1)?.revision ?? (until ? until + 1 : 0);
    const page = await explore.history({ key, before }, options);
    const { times } = await explore.times({ revisions: page.revisions.map(({ revision }) => revision) }, options);
    // Two clicks can request the same page.
    if (revisions.length && revisions.at(-1).revision !== before) return;
    const start = revisions.length;
    revisions.push(...page.revisions.map((revision, i) => ({ ...revision, time: times[i] })));
    ({ compacted, more } = page);
    list.querySelector(".more")?.remove();
    revisions.slice(start).forEach((revision, i) => list.append(item(revision, start + i)));
    if (more) list.append(el("li", { class: "more" }, button("Older revisions", () => load({ signal }).catch(failed))));
    else if (compacted) list.append(el("li", { class: "note" }, `Revisions before ${number(compacted)} were compacted.`));
    // The difference of the last revision needs the one before it.
    if (start && selected === start - 1) show(selected);
  };
  const failed = (error) => {
    if (!isAborted(error)) fill(detail, problem(error, () => show(selected)));
  };

  function item(revision, index) {
    const kind = revision.isDeleted ? "Deleted" : revision.version === 1 ? "Created" : "Changed";
    return el("li", null, button([
      el("strong", null, number(revision.revision)), ` ${kind}`,
      el("span", { class: "detail" }, revision.isDeleted ? "" : size(revision.bytes)),
    ], () => {
      show(index);
      onselect(index && revision.revision);
    }), revision.time > 0 && el("span", { class: "time" }, shortTime(revision.time)));
  }

  function show(index) {
    selected = index;
    list.querySelectorAll("li > button").forEach((control, i) => control.setAttribute("aria-pressed", String(i === index)));
    const revision = revisions[index];
    const older = revisions[index + 1];
    // The difference needs the previous revision. With large values, a page has only one.
    if (!older && more) {
      fill(detail, loading());
      load({ signal }).catch(failed);
      return;
    }
    const content = el("div");
    const isLatest = !index && !until;
    const action = isLatest ? "Undo this change" : revision.isDeleted ? "Delete the key again" : "Restore this state";
    const restore = button(action, () => {
      const target = isLatest ? revision.revision - 1 : revision.revision;
      // Earlier states than that of the compaction are lost.
      restoreRange({ key, rangeEnd: EMPTY, revision: Math.max(target, compacted) });
    });
    // A compaction can have removed the state before the latest change. A deleted key has a button next to its name.
    const canRestore = !isLatest || (!revision.isDeleted && (older || revision.version === 1));
    fill(detail,
      el("div", { class: "bar" },
        el("h2", null, `Revision ${number(revision.revision)}`), el("span", { class: "grow" }), canRestore && may("WRITE", key) && restore),
      revision.time ? el("p", null, moment(revision.time)) : null,
      revision.isDeleted ? el("p", null, "The key was deleted. Its last value:") : null,
      content);
    valueOrChange(revision, older).then((view) => fill(content, view), (error) => !isAborted(error) && fill(content, problem(error, () => show(index))));
  }

  async function valueOrChange(revision, older) {
    if (older && !older.isDeleted && !revision.isDeleted) return valueDiff(older.value, revision.value, { signal });
    const value = (revision.isDeleted ? older : revision)?.value ?? EMPTY;
    return longText(displayText(value, (await describe([value], { signal }))[0]));
  }

  // The panel of the key reports later changes.
  let isLoaded = false;
  live(async (options) => {
    if (isLoaded) return;
    if (!revisions.length) await load(options);
    while (more && wanted && revisions.at(-1).revision > wanted) await load(options);
    signal.throwIfAborted();
    isLoaded = true;
    fill(body, revisions.length ? el("div", { class: "history" }, list, detail)
      : el("p", { class: "empty" }, "No revision of this key is left. It never existed, or its history was compacted."));
    if (revisions.length) show(Math.max(0, revisions.findIndex(({ revision }) => revision === wanted)));
  }, { signal });
}
