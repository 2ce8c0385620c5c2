// The tenants of `quoratectl tenant`, with their limits. docs/formats/reserved-keys.md describes their keys.

import { el, stackRow } from "./dom.js";
import { call } from "./api.js";
import { fromText, prefixRange, startsWith, toText } from "./bytes.js";
import { keyValue } from "./explore.js";
import { name } from "./format.js";
import { useLine } from "./limits.js";
import { tableHead } from "./table.js";
import * as route from "./route.js";

const TENANTS = fromText("__quorate/tenants/");
/** The start of the keys that freeze a prefix, for each state. A move takes precedence. */
const FREEZES = { moved: "__quorate/frozen/move/", frozen: "__quorate/frozen/tenant/" };

const COLUMNS = ["Tenant", "Prefix", "State", "Users", "Use"];

/**
 * Returns a table with all tenants, or `null` without any.
 * @param {import("./limits.js").Rule[]} rules
 * @param {import("./api.js").Options} options
 */
export async function tenantsTable(rules, options) {
  const read = async (prefix) => ((await call("kv/range", prefixRange(prefix), options)).kvs ?? []).map(keyValue);
  const tenants = await read(TENANTS);
  if (!tenants.length) return null;
  const freezes = await read(fromText("__quorate/frozen/"));
  const stateOf = (prefix) => Object.keys(FREEZES).find((state) => freezes.some(({ key }) => startsWith(fromText(FREEZES[state] + prefix), key)));
  const rows = tenants.map(({ key, value }) => {
    const title = el("th", { scope: "row" }, name(key.subarray(TENANTS.length)));
    const { prefix, users } = description(value);
    if (!prefix) return stackRow(COLUMNS, title, el("td", { colspan: COLUMNS.length - 1 }, "Its key does not describe a tenant."));
    const targets = [`prefix ${prefix}`, `tenant ${toText(key.subarray(TENANTS.length))}`];
    const limits = rules.filter(({ target }) => targets.includes(target)).flatMap((rule) => rule.limits ?? []);
    return stackRow(COLUMNS, title,
      el("td", { class: "mono" }, el("a", { href: route.link("keys", { prefix }), "data-action": prefix }, name(fromText(prefix)))),
      el("td", null, stateOf(prefix) ?? "active"), el("td", null, users.join(", ")), el("td", null, limits.length ? limits.map(useLine) : "no limits"));
  });
  return el("table", { class: "stack inline", "aria-label": "Tenants" }, tableHead(COLUMNS), el("tbody", null, rows));
}

/**
 * @param {Uint8Array} value
 * @returns {{prefix?: string, users?: string[]}}
 */
function description(value) {
  try {
    const { prefix, users } = JSON.parse(toText(value));
    return typeof prefix === "string" && Array.isArray(users) ? { prefix, users } : {};
  } catch {
    return {};
  }
}
