// The members of the cluster with their states.

import { call } from "./api.js";
import { hexId } from "./format.js";
import { live } from "./live.js";

/**
 * @typedef {{id: string, name: string, urls: string[], peerUrls: string[], isLearner: boolean, isOwn: boolean,
 *   isLeader: boolean, lag: number | null, status?: ReturnType<typeof status>, error?: import("./api.js").ApiError}} Member
 * @typedef {{id?: string, members: Member[], leader?: string, leaderlessSince?: number, alarms: {alarm: string, memberID: string}[]}} Cluster
 */

/** `quoratectl console` serves the page below a secret, and sends its calls to any member. */
const isLocal = /^\/[0-9a-f]{32}\/$/.test(location.pathname);

/** Time for the response of a member. The page shows the others only after it. */
const RESPONSE_MS = 2000;

/** The pause between two reads of the members, and the time after which their state counts as unknown. */
const [PAUSE_MS, PATIENCE_MS] = [2000, 3500];

/** Members that all run need at most this time to elect a leader. */
const ELECTION_MS = 4000;

/**
 * The state that all parts of the page show: `undefined` before the first read, and `null` while it is unknown.
 * @type {Cluster | null | undefined}
 */
let latest;

/** Reads the state of the cluster for as long as the page is open. */
export function startReadingCluster() {
  live(async (options) => announce(await readCluster(options)), {
    every: PAUSE_MS, patience: PATIENCE_MS, onstale: (error) => announce(null, error),
  });
}

/** @param {Cluster | null} cluster */
function announce(cluster, error) {
  latest = cluster;
  dispatchEvent(new CustomEvent("cluster", { detail: error }));
}

/**
 * Calls `draw` with the present state and with each later one. If the state is unknown, it gets `null` and the reason.
 * @param {(cluster: Cluster | null, error?: any) => void} draw
 * @param {AbortSignal} [signal]
 */
export function followCluster(draw, signal) {
  addEventListener("cluster", (/** @type {CustomEvent} */ event) => draw(latest, event.detail), { signal });
  if (latest !== undefined) draw(latest);
}

/**
 * Returns the state of the cluster. Each member has its id, name, URLs, and either `status` or `error`.
 * @param {import("./api.js").Options} [options]
 * @returns {Promise<Cluster>}
 */
export async function readCluster(options) {
  const list = await call("cluster/member/list", { linearizable: false }, { ...options, isUrgent: true });
  const own = list.header.member_id;
  const members = await Promise.all((list.members ?? []).map(async (member) => {
    const known = {
      id: member.ID, name: member.name || hexId(member.ID), urls: member.clientURLs ?? [], peerUrls: member.peerURLs ?? [],
      isLearner: Boolean(member.isLearner), isOwn: member.ID === own && !isLocal,
    };
    try {
      const reply = await call("maintenance/status", {}, { ...options, timeout: RESPONSE_MS, member: member.ID });
      return { ...known, status: status(reply) };
    } catch (error) {
      if (error.name === "AbortError") throw error;
      return { ...known, error };
    }
  }));
  members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  // A member that is cut off can still name the leader of an earlier term.
  const informed = members.map(({ status: one }) => one).filter((one) => one?.leader && one.leader !== "0");
  const leader = informed.sort((a, b) => b.term - a.term)[0]?.leader;
  const committed = Math.max(0, ...members.map(({ status: one }) => one?.index ?? 0));
  for (const member of members) {
    member.isLeader = member.id === leader;
    member.lag = member.status ? committed - member.status.applied : null;
  }
  // Silence proves nothing: only a member can say that it has no leader.
  const isLeaderless = !leader && members.some((member) => member.status);
  const leaderlessSince = isLeaderless ? latest?.leaderlessSince ?? Date.now() : undefined;
  return { id: list.header.cluster_id, members, leader, leaderlessSince, alarms: alarmsOf(members) };
}

/**
 * Returns the alarms in the status of the most current member. The call for alarms would add an entry to the log.
 * @param {Member[]} members
 */
function alarmsOf(members) {
  const [current] = members.filter((member) => member.status).sort((a, b) => a.lag - b.lag);
  const found = (current?.status.errors ?? []).map((text) => text.match(/^(?:memberID:(\d+)\s+)?alarm:(\w+)/));
  return found.filter(Boolean).map(([, memberID = "0", alarm]) => ({ alarm, memberID }));
}

/**
 * Returns a text with the remedy if the members cannot elect a leader, and otherwise an empty text.
 * @param {Cluster} cluster
 */
export function lostQuorum({ members, leaderlessSince }) {
  if (!leaderlessSince) return "";
  const voters = members.filter((member) => !member.isLearner);
  const missing = voters.filter((member) => member.error).map((member) => member.name);
  if (missing.length * 2 >= voters.length) {
    return `The cluster has lost its quorum: no response from ${missing.join(", ")}. It serves no requests until more than half of its members are connected. Start them on their data, and check the network: if they still serve other clients, only this side is cut off. Only if their data is lost for good, see "The quorum is lost" in docs/recovery.md.`;
  }
  if (Date.now() - leaderlessSince < ELECTION_MS) return "";
  return "The cluster has lost its quorum: enough members run, but they elect no leader. It serves no requests until more than half of them are connected. Check the network between their peer URLs.";
}

/**
 * Calls a method on all members. Returns the `name` of each member, with either its `reply` or an `error`.
 * @param {string} path
 * @param {Record<string, any>} body
 * @param {import("./api.js").Options} [options]
 */
export async function callMembers(path, body, options) {
  const { members } = await call("cluster/member/list", { linearizable: false }, options);
  return Promise.all(members.map(async ({ ID, name }) => {
    const result = await call(path, body, { ...options, member: ID, timeout: RESPONSE_MS }).then((reply) => ({ reply }), (error) => ({ error }));
    return { name: name || hexId(ID), ...result };
  }));
}

function status(reply) {
  return {
    version: reply.version ?? "", leader: reply.leader, term: Number(reply.raftTerm ?? 0),
    index: Number(reply.raftIndex ?? 0), applied: Number(reply.raftAppliedIndex ?? 0),
    bytes: Number(reply.dbSize ?? 0), bytesInUse: Number(reply.dbSizeInUse ?? 0), quota: Number(reply.dbSizeQuota ?? 0),
    revision: Number(reply.header?.revision ?? 0), errors: reply.errors ?? [],
  };
}

/**
 * Returns the findings of damage that a member reports, and the state of their repair.
 * @param {Member} member
 * @returns {string[]}
 */
export function damage(member) {
  const texts = member.error ? [member.error.message] : member.status.errors;
  return texts.filter((text) => /^(damage in|repair) /.test(text));
}

/** Entries that a healthy member can lag behind under load. */
const LAG_MAX = 1000;

/**
 * Returns the state of a member as a word, and how serious it is.
 * @param {Member} member
 */
export function health(member) {
  const texts = damage(member).join("; ");
  if (texts) return texts.endsWith("repair in progress") ? ["Repairing", "warn"] : ["Damaged", "bad"];
  if (member.error) return ["Unreachable", "bad"];
  if (!member.status.leader || member.status.leader === "0") return ["No leader", "bad"];
  if (member.lag > LAG_MAX) return ["Behind", "warn"];
  if (member.isLeader) return ["Leader", "good"];
  return [member.isLearner ? "Learner" : "Follower", "good"];
}

/** Explanations of the alarms, with their remedies. */
export const ALARMS = {
  NOSPACE: "The database has reached its quota, so writes are rejected. Compact old revisions or delete keys, or raise --quota-backend-bytes; then disarm the alarm.",
  CORRUPT: "The data of this member differs from the others. Remove the member, and add it again with an empty data directory.",
};
