// Leases: their remaining time, and their keys. Locks and elections are keys with a lease.

import { button, el, fill } from "./dom.js";
import { dialog, notify, problem, typedConfirmation } from "./dialog.js";
import { call } from "./api.js";
import { commandLine } from "./command.js";
import { count, duration, hexId, name } from "./format.js";
import { folderLength, fromBase64, nameText, prefixRange, toText } from "./bytes.js";
import { keysChanged, keyValue } from "./explore.js";
import { callMembers } from "./members.js";
import { pause } from "./timer.js";
import { mayOpen } from "./rights.js";
import * as route from "./route.js";

/** Returns a lease: `{id, ttl, granted, keys}`, or `null` if it has expired. Without `withKeys`, it has no keys. */
export async function readLease(id, options, withKeys = true) {
  const reply = await call("lease/timetolive", { ID: id, keys: withKeys }, options);
  const ttl = Number(reply.TTL ?? 0);
  if (ttl < 0) return null;
  return { id, ttl, granted: Number(reply.grantedTTL ?? 0), keys: (reply.keys ?? []).map(fromBase64) };
}

/**
 * Returns the keys that own locks and elections, by the names of their folders. A client that wants a lock has a key with
 * the id of its lease as name; the oldest key owns the lock (etcd `client/v3/concurrency`).
 */
export async function lockOwners(leases, options) {
  const folders = new Map();
  for (const { id, keys } of leases) {
    for (const key of keys) {
      const length = folderLength(key);
      if (toText(key.subarray(length)) === hexId(id)) folders.set(nameText(key.subarray(0, length)), key.slice(0, length));
    }
  }
  /** @type {[string, ReturnType<typeof keyValue> | null][]} */
  const owners = await Promise.all(Array.from(folders, async ([folder, prefix]) => {
    const oldest = { ...prefixRange(prefix), limit: 1, sort_target: "CREATE", sort_order: "ASCEND" };
    // The user may have access to some keys of the folder only.
    const reply = await call("kv/range", oldest, options).catch(() => ({}));
    return [folder, reply.kvs?.length ? keyValue(reply.kvs[0]) : null];
  }));
  return new Map(owners);
}

/** Returns the warning for a key that is written again after the end of its lease. */
export function leaseEndedNote() {
  return el("p", { class: "notice" }, "The lease of this key has ended, so the key will be permanent.");
}

/** The shortest time between two reads of a lease in seconds. */
const READ_SECONDS_MIN = 3;
/** A lease was renewed if its end has moved by more seconds. Smaller differences come from rounding and slow responses. */
const RENEWED_SECONDS = 1.5;

/**
 * Returns an element with the remaining time of a lease, which `text` formats. It counts down, and shows whether the client
 * renews the lease. `onexpired` is called at the end.
 * @param {{id: string, ttl: number, granted: number}} lease
 * @param {(seconds: number) => string} text
 * @param {{signal: AbortSignal, onexpired?: () => void}} options
 */
export function timeLeft(lease, text, { signal, onexpired }) {
  const element = el("span", null, `${text(lease.ttl)}, unless renewed`);
  const countDown = async () => {
    // Most clients renew a lease after a third of its time.
    const period = Math.max(READ_SECONDS_MIN, lease.granted / 10);
    let [end, nextRead] = [seconds() + lease.ttl, seconds() + period];
    /** The time until which the next renewal is expected. */
    let renewedUntil = 0;
    for (;;) {
      await pause(1000, signal);
      if (seconds() >= Math.min(end, nextRead)) {
        nextRead = seconds() + period;
        // After an error, the time continues.
        const current = await readLease(lease.id, { signal, isBackground: true }, false).catch(() => undefined);
        if (current === null) break;
        if (current) {
          const next = seconds() + current.ttl;
          if (next - end > RENEWED_SECONDS) renewedUntil = seconds() + lease.granted / 2 + 2 * READ_SECONDS_MIN;
          end = next;
        }
      }
      element.textContent = `${text(end - seconds())}, ${seconds() < renewedUntil ? "but its client renews it" : "unless renewed"}`;
    }
    element.textContent = "expired";
    onexpired?.();
  };
  countDown().catch(() => {});
  return element;
}

function seconds() {
  return performance.now() / 1000;
}

/** Explains why a lease can have no known client. */
export const CLIENTS_NOTE = "A client is known while the connection on which it has granted or renewed the lease is open. Members that run etcd do not record clients.";

/**
 * Requests the clients of leases from all members. Returns a function that returns an element for the id of one of these
 * leases. The element shows the clients when the members have responded.
 */
export function leaseClients(ids, { signal }) {
  const results = callMembers("usage/lease-clients", { leases: ids }, { signal, isBackground: true })
    .catch((error) => [{ name: "this member", error }]);
  return (id) => {
    const element = el("span", { class: "clients" }, "…");
    results.then((all) => fill(element, clientsText(id, all)));
    return element;
  };
}

function clientsText(id, results) {
  const clients = results.flatMap(({ name: member, reply }) => (reply?.rows ?? []).filter((row) => row.lease === id)
    .map(({ client, user }) => [el("code", null, client), user && [" as user ", el("bdi", null, user)], ` on ${member}`]));
  if (clients.length) return clients.map((client, i) => [i > 0 && ", ", client]);
  const failed = results.filter(({ error }) => error);
  if (failed.some(({ error }) => /permission denied/.test(error.message))) return "visible only to root";
  return ["no client is known", failed.length > 0 && ` (no information from ${failed.map((result) => result.name).join(", ")})`];
}

/** Returns a link to a lease, with its remaining time. */
export function leaseLink(id, lease, { signal }) {
  const time = lease ? timeLeft(lease, (left) => `${duration(left)} left`, { signal }) : "expired";
  return [mayOpen("leases") ? el("a", { href: route.link("leases", { id: hexId(id) }) }, hexId(id)) : hexId(id), ", ", time];
}

/** Revokes a lease after showing the keys that this deletes. */
export function revokeLease(lease, done) {
  const errors = el("div");
  const box = dialog("Revoke lease", {
    body: [
      el("p", null, `This deletes the lease ${hexId(lease.id)} with ${count(lease.keys.length, "key")}. A client that uses it for a lock loses the lock.`),
      el("ul", { class: "key-list" }, lease.keys.slice(0, 200).map((key) => el("li", null, name(key)))),
      commandLine(`etcdctl lease revoke ${hexId(lease.id)}`), typedConfirmation(lease.keys.length, hexId(lease.id)), errors,
    ],
    actions: [button("Revoke", null, { type: "submit", class: "danger", autofocus: true })],
    onsubmit: async () => {
      try {
        await call("lease/revoke", { ID: lease.id });
        box.close();
        notify(`Revoked lease ${hexId(lease.id)}`);
        keysChanged();
        done();
      } catch (error) {
        errors.replaceChildren(problem(error));
      }
    },
  });
}
