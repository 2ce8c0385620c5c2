// Leases: their remaining time, and their keys. Locks and elections are keys with a lease.

import { button, el, fill, update } from "./dom.js";
import { dialog, keyList, notify, problem, typedConfirmation } from "./dialog.js";
import { call } from "./api.js";
import { commandLine } from "./command.js";
import { count, duration, hexId } from "./format.js";
import { folderLength, fromBase64, toBase64, toText } from "./bytes.js";
import { refreshAll } from "./live.js";
import { callMembers } from "./members.js";
import { showFailure } from "./outcome.js";
import { isAdmin, mayOpen } from "./rights.js";
import * as route from "./route.js";

/** Returns a lease: `{id, ttl, granted, keys, askedAt}`, or `null` if it has expired. Without `withKeys`, it has no keys. */
export async function readLease(id, options, withKeys = true) {
  const askedAt = performance.now();
  const reply = await call("lease/timetolive", { ID: id, keys: withKeys }, options);
  const ttl = Number(reply.TTL ?? 0);
  if (ttl < 0) return null;
  return { id, ttl, granted: Number(reply.grantedTTL ?? 0), keys: (reply.keys ?? []).map(fromBase64), askedAt };
}

/**
 * Returns true for the key of a client that holds a lock or waits for it. Its name ends with the id of its lease.
 * @param {{key: Uint8Array, lease: string}} kv
 */
export function isLockKey({ key, lease }) {
  return Boolean(lease) && toText(key.subarray(folderLength(key))) === hexId(lease);
}

/** Returns the warning for a key that is written again after the end of its lease. */
export function leaseEndedNote() {
  return el("p", { class: "notice" }, "The lease of this key has ended, so the key will be permanent.");
}

/** A lease was renewed if its end has moved by more seconds. Smaller differences come from rounding. */
const RENEWED_SECONDS = 1.5;
/** The next renewal is expected within half of the granted time, and this many seconds. */
const RENEWAL_DELAY_SECONDS = 6;
/** Leases whose last reading is kept. */
const READINGS_MAX = 5000;

/** @type {Map<string, {latestEnd: number, renewedUntil: number}>} */
const readings = new Map();

/**
 * Returns whether the client renews a lease, as the end of a text about its time. The lease must have just been read.
 * The member has measured `ttl` at some time between the request (`askedAt`) and now. So only an end that is certainly
 * later than that of the earlier readings proves a renewal.
 * @param {{id: string, ttl: number, granted: number, askedAt: number}} lease
 */
export function renewalText({ id, ttl, granted, askedAt }) {
  const now = performance.now() / 1000;
  const last = readings.get(id) ?? { latestEnd: Infinity, renewedUntil: 0 };
  const earliestEnd = askedAt / 1000 + ttl;
  const isRenewed = earliestEnd - last.latestEnd > RENEWED_SECONDS;
  const latestEnd = isRenewed ? now + ttl : Math.min(now + ttl, last.latestEnd);
  const renewedUntil = isRenewed ? now + granted / 2 + RENEWAL_DELAY_SECONDS : last.renewedUntil;
  if (readings.size > READINGS_MAX) readings.clear();
  readings.set(id, { latestEnd, renewedUntil });
  return now < renewedUntil ? "but its client renews it" : "unless renewed";
}

/** Explains why a lease can have no known client. */
export const CLIENTS_NOTE = "A client is known while the connection on which it has granted or renewed the lease is open. Members that run etcd do not record clients.";

/**
 * Requests the clients of leases from all members, and shows them in the element for each id.
 * @param {Map<string, HTMLElement>} places
 * @param {AbortSignal} signal
 */
export async function showClients(places, signal) {
  if (!places.size) return;
  const results = isAdmin() && await callMembers("usage/lease-clients", { leases: [...places.keys()] }, { signal, isBackground: true })
    .catch((error) => [{ name: "this member", error }]);
  for (const [id, place] of places) update(place, el("span", { class: "clients" }, results ? clientsText(id, results) : "visible only to root"));
}

function clientsText(id, results) {
  const clients = results.flatMap(({ name: member, reply }) => (reply?.rows ?? []).filter((row) => row.lease === id)
    .map(({ client, user }) => [el("code", null, client), user && [" as user ", el("bdi", null, user)], ` on ${member}`]));
  if (clients.length) return clients.map((client, i) => [i > 0 && ", ", client]);
  const failed = results.filter(({ error }) => error);
  return ["no client is known", failed.length > 0 && ` (no information from ${failed.map((result) => result.name).join(", ")})`];
}

/** Returns a link to a lease, with its remaining time. */
export function leaseLink(id, lease) {
  const time = lease ? `${duration(lease.ttl)} left, ${renewalText(lease)}` : "expired";
  return [mayOpen("leases") ? el("a", { href: route.link("leases", { id: hexId(id) }), "data-action": `lease ${id}` }, hexId(id)) : hexId(id), ", ", time];
}

/** Revokes a lease after showing the keys that this deletes. */
export function revokeLease({ id, keys }, hasNewKeys = false) {
  const errors = el("div");
  const finish = (text) => {
    box.close();
    notify(text);
    refreshAll();
  };
  const finishIfEnded = async (options) => {
    const hasEnded = !await readLease(id, options, false);
    if (hasEnded) finish(`The lease ${hexId(id)} has ended`);
    return hasEnded;
  };
  const box = dialog("Revoke lease", {
    body: [
      hasNewKeys && el("p", { class: "notice", role: "alert" }, "The lease has new keys, so nothing was revoked."),
      el("p", null, `This deletes the lease ${hexId(id)} with ${count(keys.length, "key")}. A client that uses it for a lock loses the lock.`),
      keyList("Keys to delete", keys, keys.length), commandLine(`etcdctl lease revoke ${hexId(id)}`), typedConfirmation(keys.length, hexId(id)), errors,
    ],
    actions: [button("Revoke", null, { type: "submit", class: "danger" })],
    onsubmit: async () => {
      fill(errors);
      const listed = new Set(keys.map(toBase64));
      let present;
      try {
        present = await readLease(id);
      } catch (error) {
        fill(errors, problem(error));
        return;
      }
      if (present?.keys.some((key) => !listed.has(toBase64(key)))) {
        box.close();
        revokeLease(present, true);
        return;
      }
      try {
        await call("lease/revoke", { ID: id });
        finish(`Revoked lease ${hexId(id)}`);
      } catch (error) {
        if (/lease not found/.test(error.message)) finish(`The lease ${hexId(id)} has ended`);
        else showFailure(errors, error, finishIfEnded);
      }
    },
  });
}
