// The times of revisions. All elements that are created together share one request.

import { el, fill } from "./dom.js";
import { shortTime } from "./format.js";
import { times } from "./explore.js";

const BATCH_MS = 100;
const CACHED_MAX = 10_000;

/** @type {Map<number, number>} */
const cache = new Map();
/** @type {{revision: number, element: HTMLElement}[]} */
const waiting = [];

/**
 * Returns an element that shows the time of a revision as soon as it is known.
 * @param {number} revision
 */
export function revisionTime(revision) {
  const element = el("span", { class: "time" });
  if (cache.has(revision)) return fill(element, shortTime(cache.get(revision)));
  if (!waiting.length) setTimeout(readTimes, BATCH_MS);
  waiting.push({ revision, element });
  return element;
}

async function readTimes() {
  const batch = waiting.splice(0);
  const reply = await times({ revisions: batch.map(({ revision }) => revision) }, { isBackground: true }).catch(() => null);
  if (cache.size > CACHED_MAX) cache.clear();
  reply?.times.forEach((time, i) => {
    if (!time) return;
    cache.set(batch[i].revision, time);
    fill(batch[i].element, shortTime(time));
  });
}
