// Users, roles, and who can read or write a key.

import { el, fill, loading, update as updateElement } from "./dom.js";
import { EMPTY, compare, equal, nameText, parseName, prefixEnd } from "./bytes.js";
import { call } from "./api.js";
import { name } from "./format.js";
import { readRules, rulesTable } from "./limits.js";
import { live } from "./live.js";
import { tableHead } from "./table.js";
import { accessVersion, isAdmin, ownRoles, readRole } from "./rights.js";
import { user as ownName } from "./session.js";
import * as route from "./route.js";

export const title = "Access";

/** @param {HTMLElement} main */
export function open(main) {
  const stop = new AbortController();
  const { signal } = stop;
  const body = el("div", null, loading());
  const limits = el("div");
  const key = el("input", { id: "search", placeholder: "/path/to/key", "aria-label": "Key", spellcheck: "false", autocomplete: "off", class: "mono" });
  const answer = el("div", { "aria-live": "polite" });
  let access = null;
  key.addEventListener("input", () => route.go(route.change({ key: parseName(key.value) }), true));
  fill(main, el("div", { class: "page" }, el("h1", null, isAdmin() ? "Access" : "Your rights"),
    el("section", { class: "card" }, el("h2", null, isAdmin() ? "Who can read or write this key?" : "Can you read or write this key?"), key, answer), body, limits));

  /** The result of `accessVersion` for which `access` applies. */
  let loadedFor = "";

  /** @param {import("./api.js").Options} options */
  async function load(options) {
    const current = await accessVersion(options);
    if (current !== loadedFor) {
      const status = await call("auth/status", {}, options);
      access = await readAccess(Boolean(status.enabled), options);
      loadedFor = current;
      fill(body, !access.isEnabled && el("p", { class: "problem" },
        el("strong", null, "Authentication is disabled: "), "every client can read and change all keys. To enable it, create the user root, then run ",
        el("code", null, "etcdctl auth enable"), "."), tables(access));
      update(route.read());
    }
    const rules = !isAdmin() && rulesTable(await readRules(options));
    updateElement(limits, rules && el("section", null, el("h2", null, "Your limits"), rules));
  }

  function update(next) {
    const wanted = next.parameters.get("key") ?? EMPTY;
    if (document.activeElement !== key) key.value = nameText(wanted);
    if (!access || !wanted.length) {
      fill(answer, el("p", { class: "note" }, "Type a key. The answer lists the users with the role that permits it."));
      return;
    }
    fill(answer, el("dl", { class: "answer" }, [["Read", "READ"], ["Write", "WRITE"]].map(([label, kind]) => {
      const users = permitted(access, wanted, kind);
      return el("div", null, el("dt", null, label), el("dd", null,
        !access.isEnabled ? "everybody, because authentication is disabled" : users.length
          ? users.map(({ user, role }) => el("span", { class: "tag" }, user, el("span", { class: "note" }, ` by ${role}`))) : isAdmin() ? "nobody" : "no"));
    })));
  }

  live(load, { signal });
  return { update, close: () => stop.abort() };
}

/** Returns the users with their roles, and the roles with their permissions. Only root sees those of others. */
async function readAccess(isEnabled, options) {
  if (!isAdmin()) return { isEnabled: true, users: [{ name: ownName(), roles: ownRoles().map((role) => role.name) }], roles: ownRoles() };
  const [users, roles] = await Promise.all(["auth/user/list", "auth/role/list"].map((path) => call(path, {}, options)));
  const [userRoles, rolePermissions] = await Promise.all([
    Promise.all((users.users ?? []).map((user) => call("auth/user/get", { name: user }, options))),
    Promise.all((roles.roles ?? []).map((role) => readRole(role, options))),
  ]);
  return {
    isEnabled,
    users: (users.users ?? []).map((user, i) => ({ name: user, roles: userRoles[i].roles ?? [] })),
    roles: rolePermissions,
  };
}

/** Returns the users that may read or write a key, with the role that permits it. */
function permitted({ users, roles }, key, kind) {
  const includes = (permission) => [kind, "READWRITE"].includes(permission.kind) && contains(permission, key);
  return users.flatMap((user) => {
    const role = user.roles.find((one) => one === "root"
      || roles.find(({ name: other }) => other === one)?.permissions.some(includes));
    return role ? [{ user: user.name, role }] : [];
  });
}

function contains({ key: start, end }, key) {
  if (!end.length) return equal(start, key);
  // A single zero byte means that the range has no end.
  return compare(start, key) <= 0 && ((end.length === 1 && end[0] === 0) || compare(key, end) < 0);
}

function permissionText({ kind, key, end }) {
  const label = el("span", { class: "note" }, { READ: "read ", WRITE: "write ", READWRITE: "read, write " }[kind]);
  if (!end.length) return [label, name(key)];
  if (equal(prefixEnd(key), end)) return [label, name(key), "…"];
  if (end.length === 1 && end[0] === 0) return [label, "from ", name(key)];
  return [label, name(key), " to ", name(end)];
}

function tables({ users, roles }) {
  const table = (heading, columns, rows, empty) => el("section", null, el("h2", null, heading), rows.length
    ? el("div", { class: "scroll", role: "region", tabindex: 0, "aria-label": heading }, el("table", null,
      tableHead(columns), el("tbody", null, rows)))
    : el("p", { class: "note" }, empty));
  return [
    table("Users", ["User", "Roles"], users.map((user) => el("tr", null,
      el("th", { scope: "row" }, user.name), el("td", null, user.roles.join(", ") || "none"))),
    "There are no users. Create one with: etcdctl user add NAME"),
    table("Roles", ["Role", "Permissions"], roles.map((role) => el("tr", null,
      el("th", { scope: "row" }, role.name),
      el("td", { class: "mono" }, role.name === "root" ? "everything"
        : role.permissions.map((permission) => el("div", null, permissionText(permission)))))),
    isAdmin() ? "There are no roles. Create one with: etcdctl role add NAME" : "You have no role. Ask an administrator for one."),
  ];
}
