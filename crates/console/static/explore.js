// Lists, searches, histories and undo (`explore.proto`).

import { EMPTY, concat, equal, fromBase64, toBase64 } from "./bytes.js";
import { call, stream } from "./api.js";
import { live } from "./live.js";
import { separator } from "./separator.js";

/** Converts an entry of a response. Revisions are exact as numbers up to 2^53. */
function entry(message) {
  return {
    key: fromBase64(message.key),
    isFolder: Boolean(message.folder),
    keys: Number(message.keys ?? 0),
    created: Number(message.create_revision ?? 0),
    modified: Number(message.mod_revision ?? 0),
    version: Number(message.version ?? 0),
    bytes: Number(message.bytes ?? 0),
    isDeleted: Boolean(message.deleted),
  };
}

/** Returns the keys and folders directly below a prefix, after the name `after`. */
export async function list({ prefix, after = EMPTY, limit = 500, revision = 0, deleted = false }, options) {
  if (separator() !== 0x2f) return listBySearch({ prefix, after, limit, revision, deleted }, options);
  const request = { prefix: toBase64(prefix), after: toBase64(after), limit, revision, deleted };
  const reply = await call("explore/list", request, options);
  return { entries: (reply.entries ?? []).map(entry), more: Boolean(reply.more) };
}

/** Searches for one page of a list. */
const SEARCHES_MAX = 10;
/** After the name of a folder, these bytes skip its keys. */
const FOLDER_END = new Uint8Array(64).fill(0xff);

/**
 * Like `list`, for a separator that members do not know. Skips the rest of a folder at the end of each search, so a
 * folder with `isPartial` can have more keys than were counted.
 * @param {{prefix: Uint8Array, after: Uint8Array, limit: number, revision: number, deleted: boolean}} request
 * @param {import("./api.js").Options} [options]
 */
async function listBySearch({ prefix, after, limit, revision, deleted }, options) {
  const entries = [];
  let more = true;
  for (let i = 0; more && i < SEARCHES_MAX && entries.length < limit; i += 1) {
    const last = entries.at(-1)?.key ?? after;
    const start = last.includes(separator(), prefix.length) ? concat(last, FOLDER_END) : last;
    more = false;
    for await (const part of search({ prefix, text: "", after: start, revision, deleted }, options)) {
      more ||= part.more;
      for (const found of part.entries) {
        const key = found.key.subarray(0, found.key.indexOf(separator(), prefix.length) + 1);
        if (!key.length) {
          entries.push(found);
          continue;
        }
        if (!equal(key, entries.at(-1)?.key ?? EMPTY)) entries.push({ key, isFolder: true, keys: 0, isDeleted: true });
        entries.at(-1).keys += Number(!found.isDeleted);
        entries.at(-1).isDeleted &&= found.isDeleted;
      }
    }
    if (more) entries.at(-1).isPartial = true;
  }
  return { entries, more };
}

/**
 * Like `live`, but after the first success calls `refresh` only if the store has changed, or if it has returned false. A view
 * of an earlier `revision` never changes. A watch would transfer every value, and occupy one of the browser's six
 * connections for each tab.
 * @param {(options: import("./api.js").Options, isFirst: boolean) => Promise<boolean | void>} refresh
 * @param {{signal: AbortSignal, revision: number, isCostly?: boolean, patience?: number}} options
 */
export function follow(refresh, { revision, ...liveOptions }) {
  /** The revision of the store before the last read; empty if that is unknown, and `null` before the first success. */
  let shown = null;
  live(async (options) => {
    if (shown !== null && revision) return;
    const current = shown === null ? "" : (await call("past/times", {}, options)).header.revision;
    if (current !== shown && await refresh(options, shown === null) !== false) shown = current;
  }, liveOptions);
}

/** The results of a search that one request returns. */
export const SEARCH_RESULTS = 1000;

/** Searches for keys by a part of their names. Yields parts of the result: `{entries, searched, more}`. */
export async function* search({ prefix, text, after = EMPTY, limit = SEARCH_RESULTS, revision = 0, deleted = false }, options) {
  const request = { prefix: toBase64(prefix), text, after: toBase64(after), limit, revision, deleted };
  for await (const part of stream("explore/search", request, options)) {
    yield {
      entries: (part.entries ?? []).map(entry), searched: Number(part.searched ?? 0), more: Boolean(part.more),
    };
  }
}

/**
 * Returns the revisions of a key, the newest first: `{revision, created, version, value, lease, isDeleted, bytes}`.
 */
export async function history({ key, before = 0, limit = 100 }, options) {
  const reply = await call("explore/history", { key: toBase64(key), before, limit }, options);
  return {
    revisions: (reply.revisions ?? []).map(({ kv, deleted, bytes }) => ({
      ...keyValue(kv), isDeleted: Boolean(deleted), bytes: Number(bytes ?? 0),
    })),
    more: Boolean(reply.more),
    compacted: Number(reply.compact_revision ?? 0),
  };
}

/** Returns the last state of a deleted key, and `until`, the last revision with it. Returns `null` if it is unknown. */
export async function lastState(key, options) {
  const { revisions: [deletion] } = await history({ key, limit: 1 }, options);
  if (!deletion?.isDeleted) return null;
  // A large value would not fit into the page of its deletion.
  const { revisions: [last] } = await history({ key, before: deletion.revision, limit: 1 }, options);
  return last ? { ...last, until: deletion.revision - 1 } : null;
}

/**
 * Restores the keys of a range as they were at a revision, or returns what that would change.
 * @param {{key: Uint8Array, rangeEnd?: Uint8Array, revision: number, dryRun?: boolean, unchangedSince?: number, busyKeys?: "FAIL" | "SKIP" | "OVERWRITE", includeLocks?: boolean}} request
 * @param {import("./api.js").Options} [options]
 */
export async function undo({ key, rangeEnd = EMPTY, revision, dryRun = false, unchangedSince = 0, busyKeys = "FAIL", includeLocks = false }, options) {
  const reply = await call("explore/undo", {
    key: toBase64(key), range_end: toBase64(rangeEnd), revision, dry_run: dryRun, unchanged_since: unchangedSince,
    busy_keys: busyKeys, include_locks: includeLocks,
  }, { timeout: 0, ...options });
  const skipped = (message) => ({ keys: (message?.keys ?? []).map(fromBase64), count: Number(message?.count ?? 0) });
  return {
    leftOut: { busy: skipped(reply.busy), locks: skipped(reply.locks), expired: skipped(reply.expired) },
    changes: (reply.changes ?? []).map(entry),
    obstacle: reply.obstacle ?? "",
    puts: Number(reply.puts ?? 0),
    deletes: Number(reply.deletes ?? 0),
    revision: Number(reply.header.revision),
  };
}

/**
 * Returns the times of revisions, and the revision at a time. Times are milliseconds since 1970; 0 means unknown.
 * @param {{revisions?: number[], time?: number}} request
 * @param {import("./api.js").Options} [options]
 * @returns {Promise<{times: number[], revision: number}>}
 */
export async function times(request, options) {
  const reply = await call("past/times", request, options);
  return { times: (reply.times ?? []).map(Number), revision: Number(reply.revision ?? 0) };
}

/** Announces that keys have changed, so that the page loads them again. */
export function keysChanged() {
  dispatchEvent(new Event("keys-changed"));
}

/** Converts a key with its value from etcd's API. */
export function keyValue(kv) {
  const value = fromBase64(kv.value);
  return {
    key: fromBase64(kv.key),
    value,
    revision: Number(kv.mod_revision ?? 0),
    created: Number(kv.create_revision ?? 0),
    version: Number(kv.version ?? 0),
    lease: kv.lease && kv.lease !== "0" ? kv.lease : "",
    bytes: value.length,
  };
}

/** Returns a key at a revision, or `null` if it does not exist. `now` is the revision of the response. */
export async function get(key, revision = 0, options) {
  const reply = await call("kv/range", { key: toBase64(key), revision }, options);
  const now = Number(reply.header.revision);
  return { kv: reply.kvs?.length ? keyValue(reply.kvs[0]) : null, now };
}
