// The rights of the user. They only decide which pages and buttons appear: the member checks every request.

import { ALL_KEYS, compare, concat, equal, fromBase64, prefixEnd } from "./bytes.js";
import { call } from "./api.js";
import { user } from "./session.js";
import { repeat } from "./timer.js";

/** @typedef {{kind: string, key: Uint8Array, end: Uint8Array}} Permission */
/** @typedef {{name: string, permissions: Permission[]}} Role */

/** Without a leader, the calls get no response. */
const OPTIONS = { isBackground: true, isUrgent: true, timeout: 2000 };

/**
 * The limits of the user; `null` for root, without a login, and while they are unknown.
 * @type {{roles: Role[], listsLeases: boolean} | null}
 */
let limits = null;

/** The pause between two checks for changes of users and roles. */
const CHECK_MS = 3000;

/** The result of `accessVersion` for which `limits` applies. */
let loadedFor = "";

/**
 * Returns a text that changes with the login, and with any user or role. Each call of the service Auth would add an entry to
 * the log.
 * @param {import("./api.js").Options} options
 */
export async function accessVersion(options) {
  const reply = await call("past/times", {}, options).catch((error) => {
    if (!error.isMissing) throw error;
    return {};
  });
  return `${user()} ${reply.auth_revision}`;
}

/** Reads the rights unless they are current, and announces a change with the event `rights`. After an error, they stay. */
export async function loadRights() {
  const before = JSON.stringify(limits);
  try {
    const current = user() && await accessVersion(OPTIONS);
    if (current !== loadedFor) limits = user() && (await call("auth/status", {}, OPTIONS)).enabled ? await readLimits() : null;
    loadedFor = current;
  } catch {
    // The parts of the page report the same cause.
  }
  if (JSON.stringify(limits) !== before) dispatchEvent(new Event("rights"));
}

/** Keeps the rights current for as long as the page is open. */
export function followRights() {
  repeat(loadRights, CHECK_MS);
}

async function readLimits() {
  const { roles = [] } = await call("auth/user/get", { name: user() }, OPTIONS);
  if (roles.includes("root")) return null;
  // The list needs the permission to read all keys with a lease.
  const listsLeases = await call("lease/leases", {}, OPTIONS).then(() => true, (error) => {
    if (/permission denied/.test(error.message)) return false;
    throw error;
  });
  return { roles: await Promise.all(roles.map((role) => readRole(role, OPTIONS))), listsLeases };
}

/**
 * @param {string} name
 * @param {import("./api.js").Options} options
 * @returns {Promise<Role>}
 */
export async function readRole(name, options) {
  const { perm = [] } = await call("auth/role/get", { role: name }, options);
  return { name, permissions: perm.map(({ permType = "READ", key, range_end: end }) => ({ kind: permType, key: fromBase64(key), end: fromBase64(end) })) };
}

export function isAdmin() {
  return !limits;
}

export function ownRoles() {
  return limits?.roles ?? [];
}

/** @param {"READ" | "WRITE"} kind */
function permissions(kind) {
  return ownRoles().flatMap((role) => role.permissions).filter((one) => one.kind.includes(kind)).sort((a, b) => compare(a.key, b.key));
}

/**
 * Returns true if the permissions together cover a key, or the range up to `end`.
 * @param {"READ" | "WRITE"} kind
 * @param {Uint8Array} key
 */
export function may(kind, key, end = successor(key)) {
  let uncovered = key.length ? key : ALL_KEYS;
  for (const permission of permissions(kind)) {
    if (compare(permission.key, uncovered) > 0) break;
    if (equal(permission.end, ALL_KEYS)) return true;
    const next = permission.end.length ? permission.end : successor(permission.key);
    if (compare(next, uncovered) > 0) uncovered = next;
  }
  return isAdmin() || (!equal(end, ALL_KEYS) && compare(uncovered, end) >= 0);
}

/** @param {Uint8Array} key */
function successor(key) {
  return concat(key, Uint8Array.of(0));
}

/** Returns true if the console can change any key. It reads a key before each change. */
export function mayChangeAny() {
  return isAdmin() || [...permissions("READ"), ...permissions("WRITE")].some(({ key }) => may("READ", key) && may("WRITE", key));
}

/** Returns the first prefix whose keys the user may all read, or `undefined`. */
export function readablePrefix() {
  return [new Uint8Array(), ...permissions("READ").map(({ key }) => key)].find((key) => may("READ", key, prefixEnd(key)));
}

/** @param {string} view */
export function mayOpen(view) {
  if (isAdmin()) return true;
  return Boolean({ keys: permissions("READ").length, changes: readablePrefix(), cluster: true, leases: limits.listsLeases, access: true }[view]);
}
