// The rules of `quoratectl limit`, with their use at this member.

import { el, stackRow } from "./dom.js";
import { call } from "./api.js";
import { number, size } from "./format.js";
import { tableHead } from "./table.js";

const COLUMNS = ["Rule", "Use", "State"];

/** @typedef {{target: string, limits?: {name: string, used?: string, max?: string}[], is_report_only?: boolean, is_held?: boolean}} Rule */

/**
 * Returns the rules that the user may see.
 * @param {import("./api.js").Options} options
 * @returns {Promise<Rule[]>}
 */
export async function readRules(options) {
  return (await call("limits/list", {}, options)).rules ?? [];
}

/**
 * Returns a table with rules, or `null` without any.
 * @param {Rule[]} rules
 */
export function rulesTable(rules) {
  if (!rules.length) return null;
  const rows = rules.map((rule) => stackRow(COLUMNS,
    el("th", { scope: "row", class: "mono" }, rule.target), el("td", null, rule.limits.map(useLine)),
    el("td", null, rule.is_report_only ? "only reports" : "enforced", rule.is_held && ", only in memory")));
  return el("table", { class: "stack inline", "aria-label": "Rules" }, tableHead(COLUMNS), el("tbody", null, rows));
}

/** @param {{name: string, used?: string, max?: string}} limit */
export function useLine({ name, used = "0", max = "0" }) {
  const format = name === "bytes" || name === "write-rate" ? size : number;
  return el("div", null, `${name}: ${format(Number(used))} of ${format(Number(max))}`);
}
