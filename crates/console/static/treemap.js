// A picture of the key space: rectangles whose areas and colours show the size or the writes of prefixes (Bruls, Huizing
// and van Wijk, "Squarified Treemaps"). The table below it has the same data for screen readers.

import { el } from "./dom.js";
import { count, size } from "./format.js";

const [WIDTH, HEIGHT] = [1000, 420];

/** Items with a smaller share are joined, because their rectangles would have no space for a label. */
const SHARE_MIN = 1 / 60;

/**
 * Returns the picture. `measure` is the property for the areas and colours, and `link` returns the link of an item. `total`
 * has the sums of all items, including those that are missing in `items`.
 */
export function treemap(items, total, measure, link) {
  const large = items.filter((item) => item[measure] > 0 && item[measure] >= total[measure] * SHARE_MIN);
  const shown = [...large, rest(large, total)].filter((item) => item[measure] > 0).toSorted((a, b) => b[measure] - a[measure]);
  const map = el("div", { class: "treemap", "aria-hidden": "true" });
  if (!shown.length) {
    map.append(el("p", { class: "empty" }, measure === "bytes" ? "There are no keys." : "No writes were counted for the prefixes here."));
    return map;
  }
  const largest = shown[0][measure];
  for (const { item, x, y, width, height } of layout(shown, measure)) {
    const amount = measure === "bytes" ? size(item.bytes) : count(item.writes, "write");
    const tile = el("a", { href: item.key && link(item), tabindex: -1, title: `${count(item.keys, "key")}, ${amount}` },
      width > 50 && height > 24 && el("span", null, item.label),
      width > 50 && height > 44 && el("small", null, amount));
    // The joined items have no colour, because each of them is small.
    if (item.key) tile.dataset.heat = Math.ceil(5 * item[measure] / largest);
    Object.assign(tile.style, {
      left: `${(100 * x) / WIDTH}%`, top: `${(100 * y) / HEIGHT}%`, width: `${(100 * width) / WIDTH}%`, height: `${(100 * height) / HEIGHT}%`,
    });
    map.append(tile);
  }
  return map;
}

/** Returns an item for all that are not shown. */
function rest(large, total) {
  const sum = (field) => large.reduce((all, item) => all + item[field], 0);
  const item = Object.fromEntries(["keys", "bytes", "writes"].map((field) => [field, total[field] - sum(field)]));
  // Without keys, only their old revisions need space.
  return { ...item, label: item.keys ? count(item.keys, large.length ? "other key" : "key") : "deleted keys" };
}

function layout(items, measure) {
  const total = items.reduce((sum, item) => sum + item[measure], 0);
  const areas = items.map((item) => ({ item, area: (item[measure] / total) * WIDTH * HEIGHT }));
  const placed = [];
  const free = { x: 0, y: 0, width: WIDTH, height: HEIGHT };
  let row = [];
  /** The worst ratio of the sides in a row. */
  const worst = (candidates) => {
    const sum = candidates.reduce((all, { area }) => all + area, 0);
    const side = Math.min(free.width, free.height);
    return Math.max(...candidates.map(({ area }) => Math.max((side * side * area) / (sum * sum), (sum * sum) / (side * side * area))));
  };
  const place = () => {
    const sum = row.reduce((all, { area }) => all + area, 0);
    const isColumn = free.width >= free.height;
    const thickness = sum / (isColumn ? free.height : free.width);
    let offset = 0;
    for (const { item, area } of row) {
      const length = area / thickness;
      placed.push(isColumn
        ? { item, x: free.x, y: free.y + offset, width: thickness, height: length }
        : { item, x: free.x + offset, y: free.y, width: length, height: thickness });
      offset += length;
    }
    if (isColumn) [free.x, free.width] = [free.x + thickness, free.width - thickness];
    else [free.y, free.height] = [free.y + thickness, free.height - thickness];
    row = [];
  };
  for (const next of areas) {
    if (row.length && worst([...row, next]) > worst(row)) place();
    row.push(next);
  }
  place();
  return placed;
}
