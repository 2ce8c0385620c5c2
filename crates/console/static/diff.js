// Compares texts line by line, and merges changes (Myers, "An O(ND) Difference Algorithm").

import { el } from "./dom.js";
import { count } from "./format.js";

/** Changed lines above which the texts are shown as completely different, because the search takes too long. */
const EDITS_MAX = 1500;

/** Appends items to a list. `push(...items)` fails if there are more than about a hundred thousand. */
function append(list, items) {
  for (const item of items) list.push(item);
}

/**
 * Returns pairs of the equal lines of two lists, as indices.
 * @returns {[number, number][]}
 */
function matches(a, b) {
  let start = 0;
  while (start < a.length && start < b.length && a[start] === b[start]) start += 1;
  let [endA, endB] = [a.length, b.length];
  while (endA > start && endB > start && a[endA - 1] === b[endB - 1]) [endA, endB] = [endA - 1, endB - 1];
  /** @type {[number, number][]} */
  const pairs = [];
  for (let i = 0; i < start; i += 1) pairs.push([i, i]);
  append(pairs, middle(a.slice(start, endA), b.slice(start, endB)).map(([i, j]) => [i + start, j + start]));
  for (let i = endA; i < a.length; i += 1) pairs.push([i, i - endA + endB]);
  return pairs;
}

/** Returns the pairs of equal lines for lists whose first and last lines differ. */
function middle(a, b) {
  const reached = new Map([[1, 0]]);
  const history = [];
  for (let edits = 0; edits <= Math.min(a.length + b.length, EDITS_MAX); edits += 1) {
    history.push(new Map(reached));
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const [below, above] = [reached.get(diagonal - 1) ?? -1, reached.get(diagonal + 1) ?? -1];
      let x = diagonal === -edits || (diagonal !== edits && below < above) ? above : below + 1;
      while (x < a.length && x - diagonal < b.length && a[x] === b[x - diagonal]) x += 1;
      reached.set(diagonal, x);
      if (x >= a.length && x - diagonal >= b.length) return backtrack(history, a.length, b.length);
    }
  }
  return [];
}

function backtrack(history, endX, endY) {
  const pairs = [];
  let [x, y] = [endX, endY];
  for (let edits = history.length - 1; edits >= 0; edits -= 1) {
    const reached = history[edits];
    const diagonal = x - y;
    const [below, above] = [reached.get(diagonal - 1) ?? -1, reached.get(diagonal + 1) ?? -1];
    const previous = diagonal === -edits || (diagonal !== edits && below < above) ? diagonal + 1 : diagonal - 1;
    const previousX = edits ? reached.get(previous) : 0;
    const previousY = edits ? previousX - previous : 0;
    while (x > previousX && y > previousY) {
      x -= 1;
      y -= 1;
      pairs.push([x, y]);
    }
    [x, y] = [previousX, previousY];
  }
  return pairs.reverse();
}

/** Returns the lines of both texts as `[sign, line]`, with the signs " ", "-" and "+". */
export function diff(before, after) {
  const [a, b] = [before, after].map((text) => (text ? text.split("\n") : []));
  const lines = [];
  let [i, j] = [0, 0];
  for (const [nextI, nextJ] of [...matches(a, b), [a.length, b.length]]) {
    while (i < nextI) lines.push(["-", a[i++]]);
    while (j < nextJ) lines.push(["+", b[j++]]);
    if (i < a.length && j < b.length) lines.push([" ", a[i]]);
    [i, j] = [i + 1, j + 1];
  }
  return lines;
}

/** Unchanged lines that are shown around changes. */
const CONTEXT = 3;
/** Lines that are shown of all changes, and of the removed or the added ones at one place. */
const [LINES_MAX, BLOCK_LINES_MAX] = [2000, 500];
/** Characters that are shown of a line, and how many of them precede its first change. */
const [LINE_CHARACTERS_MAX, LEAD_CHARACTERS] = [2000, 200];

/** Returns an element with the differences between two texts. It names every part that it omits. */
export function diffView(before, after) {
  if (before === after) return el("p", { class: "empty" }, "There is no difference.");
  const blocks = blocksOf(diff(before, after));
  const rows = [];
  const skip = (lines, noun) => lines > 0 && rows.push(el("span", { class: "skipped" }, `${count(lines, noun)}\n`));
  const addChanged = (sign, lines, others) => {
    lines.slice(0, BLOCK_LINES_MAX).forEach((line, at) => rows.push(lineView(sign, line, others[at])));
    skip(lines.length - BLOCK_LINES_MAX, sign === "-" ? "further removed line" : "further added line");
  };
  for (const [i, { same, removed, added }] of blocks.entries()) {
    if (rows.length >= LINES_MAX) {
      rows.push(el("span", { class: "skipped" }, "Further changes are not shown."));
      break;
    }
    const head = i ? same.slice(0, CONTEXT) : [];
    const tail = removed.length || added.length ? same.slice(head.length).slice(-CONTEXT) : [];
    for (const line of head) rows.push(lineView(" ", line));
    skip(same.length - head.length - tail.length, "unchanged line");
    for (const line of tail) rows.push(lineView(" ", line));
    addChanged("-", removed, added);
    addChanged("+", added, removed);
  }
  return el("pre", { class: "value diff", tabindex: 0, "aria-label": "Changes" }, rows);
}

/** Divides the result of `diff` into blocks: unchanged lines, and the changed ones after them. */
function blocksOf(lines) {
  const blocks = [];
  for (const [sign, line] of lines) {
    const last = blocks.at(-1);
    if (!last || (sign === " " && last.removed.length + last.added.length)) blocks.push({ same: [], removed: [], added: [] });
    blocks.at(-1)[{ " ": "same", "-": "removed", "+": "added" }[sign]].push(line);
  }
  return blocks;
}

/**
 * Returns a line. Of a long one, it shows the part in which it starts to differ from `other`.
 * @param {string} sign
 * @param {string} line
 * @param {string} [other]
 */
function lineView(sign, line, other = "") {
  let same = 0;
  while (same < line.length && line[same] === other[same]) same += 1;
  const isLong = Math.max(line.length, other.length) > LINE_CHARACTERS_MAX;
  const start = isLong ? Math.max(0, same - LEAD_CHARACTERS) : 0;
  const end = Math.min(line.length, start + LINE_CHARACTERS_MAX);
  const cut = (characters) => characters > 0 && el("span", { class: "cut" }, `[${count(characters, "character")} not shown]`);
  // The end of a line can be the only change.
  const text = line.slice(start, end).replace(/\r$/, sign === " " || other.endsWith("\r") ? "" : "␍");
  return el(tag(sign), { class: { "-": "removed", "+": "added" }[sign] }, `${sign} `, cut(start), text, cut(line.length - end), "\n");
}

/** Screen readers announce `ins` and `del`. */
function tag(sign) {
  return { "-": "del", "+": "ins" }[sign] ?? "span";
}

/** Returns `text`, whose lines end with `\n`, with the line ends of `original`. New lines get its first one. */
export function restoreLineEnds(text, original) {
  const ends = original.match(/\r\n?|\n/g) ?? [];
  if (ends.every((end) => end === "\n")) return text;
  const parts = [];
  let at = 0;
  for (const [sign, line] of diff(original.replace(/\r\n?/g, "\n"), text)) {
    if (sign !== "-") parts.push(line, (sign === " " && ends[at]) || ends[0]);
    if (sign !== "+") at += 1;
  }
  // The last line has no end.
  return parts.slice(0, -1).join("");
}

/** The lines before, between and after the two versions of a conflict. */
export const MARKERS = ["<<<<<<< yours", "=======", ">>>>>>> in the store"];

/**
 * Merges two changes of a text. Where both have changed the same lines, the result contains both versions between
 * markers, as in git. Returns the text and the number of such conflicts.
 */
export function merge(base, mine, theirs) {
  const [o, a, b] = [base, mine, theirs].map((text) => text.split("\n"));
  const [inA, inB] = [new Map(matches(o, a)), new Map(matches(o, b))];
  const merged = [];
  let conflicts = 0;
  let [i, j, k] = [0, 0, 0];
  const same = (x, y) => x.length === y.length && x.every((line, at) => line === y[at]);
  /** Adds the lines before these positions, in which the texts can differ. */
  const mergeUntil = (nextI, nextJ, nextK) => {
    const [old, left, right] = [o.slice(i, nextI), a.slice(j, nextJ), b.slice(k, nextK)];
    if (same(left, old) || same(left, right)) append(merged, right);
    else if (same(right, old)) append(merged, left);
    else {
      conflicts += 1;
      append(merged, [MARKERS[0], ...left, MARKERS[1], ...right, MARKERS[2]]);
    }
  };
  for (let at = 0; at < o.length; at += 1) {
    // Lines that are equal in all three texts separate the changes.
    if (!inA.has(at) || !inB.has(at) || inA.get(at) < j || inB.get(at) < k) continue;
    mergeUntil(at, inA.get(at), inB.get(at));
    merged.push(o[at]);
    [i, j, k] = [at + 1, inA.get(at) + 1, inB.get(at) + 1];
  }
  mergeUntil(o.length, a.length, b.length);
  return { text: merged.join("\n"), conflicts };
}
