// Heads of tables, which sort the rows. A cell sorts by the number in its `data-sort`, or else by its text.

import { button, el, keepFocus } from "./dom.js";
import { number } from "./format.js";

/** The chosen column and direction, by the labels of a table. Pages create their tables again when they refresh. */
const orders = new Map();
const collator = new Intl.Collator("en", { numeric: true });

/**
 * Returns the head of a table. `numbers` are the labels of the columns with numbers, which are aligned at the right, and
 * start with the largest.
 * @param {string[]} labels
 * @param {string[]} numbers
 */
export function tableHead(labels, numbers = []) {
  const id = labels.join();
  const cells = labels.map((label, column) => el("th", { scope: "col", class: numbers.includes(label) && "number" },
    label === "Actions" ? label : button(label, () => choose(column), { "data-action": `sort ${label}` })));
  const head = el("thead", null, el("tr", null, cells));

  /** @param {number} column */
  function choose(column) {
    const first = numbers.includes(labels[column]) ? -1 : 1;
    orders.set(id, { column, sign: orders.get(id)?.column === column ? -orders.get(id).sign : first });
    sort();
  }

  function sort() {
    if (!orders.has(id)) return;
    const { column, sign } = orders.get(id);
    cells.forEach((cell) => cell.removeAttribute("aria-sort"));
    cells[column].setAttribute("aria-sort", sign > 0 ? "ascending" : "descending");
    const body = head.nextElementSibling;
    const rows = [...body.rows].sort((a, b) => sign * compareCells(a.cells[column], b.cells[column]));
    if (rows.some((row, i) => row !== body.rows[i])) keepFocus(body, () => body.append(...rows));
    observer.takeRecords();
  }

  const observer = new MutationObserver(sort);
  // The caller first adds the head to its table.
  queueMicrotask(() => {
    observer.observe(head.nextElementSibling, { childList: true, subtree: true });
    sort();
  });
  return head;
}

/**
 * @param {HTMLElement} [a]
 * @param {HTMLElement} [b]
 */
function compareCells(a, b) {
  return Number(a?.dataset.sort) - Number(b?.dataset.sort) || collator.compare(a?.textContent ?? "", b?.textContent ?? "");
}

/**
 * @param {number} value
 * @param {(value: number) => string} format
 */
export function numberCell(value, format = number) {
  return el("td", { class: "number", "data-sort": value }, format(value));
}
