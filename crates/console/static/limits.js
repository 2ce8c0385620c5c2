// The rules of `quoratectl limit`, with their use at this member.

import { el, stackRow } from "./dom.js";
import { call } from "./api.js";
import { number, size } from "./format.js";
import { tableHead } from "./table.js";

const COLUMNS = ["Rule", "Use", "State"];

/**
 * Returns a table with the rules that the user may see, or `null` without such rules.
 * @param {import("./api.js").Options} options
 */
export async function rulesTable(options) {
  const { rules } = await call("limits/list", {}, options);
  if (!rules) return null;
  const rows = rules.map((rule) => stackRow(COLUMNS,
    el("th", { scope: "row", class: "mono" }, rule.target), el("td", null, rule.limits.map(useLine)),
    el("td", null, rule.is_report_only ? "only reports" : "enforced", rule.is_held && ", only in memory")));
  return el("table", { class: "stack inline", "aria-label": "Rules" }, tableHead(COLUMNS), el("tbody", null, rows));
}

/** @param {{name: string, used?: string, max?: string}} limit */
function useLine({ name, used = "0", max = "0" }) {
  const format = name === "bytes" || name === "write-rate" ? size : number;
  return el("div", null, `${name}: ${format(Number(used))} of ${format(Number(max))}`);
}
