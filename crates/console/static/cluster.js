// The members on one screen, with the actions for them.

import { button, el, fill, loading, stackRow, update } from "./dom.js";
import { dialog, notify, problem } from "./dialog.js";
import { alarms } from "./summary.js";
import { call, errorText, stream } from "./api.js";
import { commandLine } from "./command.js";
import { download } from "./value.js";
import { fromBase64 } from "./bytes.js";
import { damage, followCluster, health, readCluster } from "./members.js";
import { hexId, lagText, number, size } from "./format.js";
import { refreshAll } from "./live.js";
import { changeProblem } from "./outcome.js";
import { repeat } from "./timer.js";
import { tableHead } from "./table.js";
import { isAdmin } from "./rights.js";

export const title = "Cluster";

/** The pause between two examinations, which name the members' programs, and the time for one. */
const REPORT_MS = 15_000;

const COLUMNS = ["Member", "State", "Version", "Database", "Lag", "Term", "Address", "Actions"];

/** @param {HTMLElement} main */
export function open(main) {
  const stop = new AbortController();
  const { signal } = stop;
  /** The error of the last action. */
  const failure = el("div");
  const warnings = el("div");
  const table = el("div", { class: "scroll" }, loading());
  const summary = el("p", { class: "summary" });
  const snapshot = button("Download snapshot", () => downloadSnapshot(snapshot));
  fill(main, el("div", { class: "page" },
    el("div", { class: "bar" }, el("h1", null, "Cluster"), el("span", { class: "grow" }), isAdmin() && snapshot, button("Refresh", refreshAll)),
    failure, warnings, table, summary));
  let latest = null;
  /** The members' facts in the latest report of the doctor, which needs the role root. */
  let facts = isAdmin() ? null : [];

  async function readPrograms() {
    facts = await call("doctor/report", {}, { signal, isBackground: true, timeout: REPORT_MS }).then(({ members }) => members, () => facts ?? []);
    if (latest && !signal.aborted) draw(latest);
  }

  /** Returns the same version as the overview. The status has only that of the API, which differs for Quorate. */
  function version({ name, status }) {
    return facts ? facts.find((row) => row.name === name)?.program ?? `API ${status.version}` : "Loading …";
  }

  /** @param {import("./members.js").Cluster} cluster */
  function draw(cluster) {
    latest = cluster;
    const isFull = cluster.alarms.some(({ alarm }) => alarm === "NOSPACE");
    update(warnings, alarms(cluster), isFull && isAdmin() && button("Disarm the alarm", () => act(disarm, "Disarmed the alarm")));
    update(table, el("table", { class: "members stack" },
      tableHead(COLUMNS, ["Term"]), el("tbody", null, cluster.members.map((member) => row(member, cluster)))));
    const versions = [cluster.members.map(({ status }) => status?.version), (facts ?? []).map(({ program }) => program)];
    update(summary, `Cluster ${hexId(cluster.id)}. `,
      versions.some((all) => new Set(all.filter(Boolean)).size > 1) && "The members have different versions. Finish the upgrade before you use new features.");
  }

  function row(member, { members }) {
    const [word, kind] = health(member);
    const { status } = member;
    const state = el("td", null, el("span", { class: `state ${kind}` }, word),
      status && damage(member).map((text) => el("div", { class: "note" }, text)));
    if (!status) {
      return stackRow(COLUMNS, nameCell(member), state,
        el("td", { colspan: 4, class: "note" }, errorText(member.error)), address(member), el("td"));
    }
    return stackRow(COLUMNS, nameCell(member), state,
      el("td", null, version(member)), el("td", { "data-sort": status.bytes }, database(status)),
      el("td", { "data-sort": member.lag }, lagText(member), el("div", { class: "note" }, `applied index ${number(status.applied)}`)),
      el("td", { class: "number" }, number(status.term)), address(member),
      el("td", { class: "tools" },
        !isAdmin() ? null : member.isLearner ? button("Promote", () => promote(member), { "data-action": `promote ${member.id}` })
          : !member.isLeader && members.length > 1 && button("Make leader", () => moveLeader(member), { "data-action": `lead ${member.id}` })));
  }

  function nameCell(member) {
    return el("th", { scope: "row" }, member.name, el("span", { class: "note" }, member.isOwn ? " (this one)" : "", el("br"), hexId(member.id)));
  }

  function address(member) {
    return el("td", { class: "mono" }, member.urls.map((url) => el("div", null, url)));
  }

  function database(status) {
    const { bytes, quota } = status;
    const unused = bytes - status.bytesInUse;
    // Members without a quota send -1, and old members of etcd send none.
    const hasQuota = quota > 0;
    return [
      hasQuota ? `${size(bytes)} of ${size(quota)}` : size(bytes),
      hasQuota && el("meter", { min: 0, max: quota, high: quota * 0.8, value: String(bytes), "aria-label": "Share of the quota" }),
      unused > bytes / 2 && unused > 2 ** 26 && el("span", { class: "note" }, `${size(unused)} unused`),
    ];
  }

  /** Disarms the alarms for missing space. Each belongs to a member. */
  function disarm() {
    const raised = latest.alarms.filter(({ alarm }) => alarm === "NOSPACE");
    return Promise.all(raised.map(({ alarm, memberID }) => call("maintenance/alarm", { action: "DEACTIVATE", alarm, memberID })));
  }

  /**
   * Runs an action, and reports its result. Each one needs a leader, whose id `run` gets.
   * @param {(leader: string) => Promise<unknown>} run
   * @param {string} text
   */
  async function act(run, text) {
    fill(failure);
    const cluster = await readCluster().catch((error) => { fill(failure, problem(error)); });
    if (cluster && !cluster.leader) {
      fill(failure, problem(new Error("Nothing was changed: this needs a leader, and the members have no quorum to elect one.")));
    } else if (cluster) {
      await run(cluster.leader).then(() => notify(text), (error) => fill(failure, changeProblem(error)));
    }
    refreshAll();
  }

  function confirm(question, text, command, run) {
    const box = dialog(question, {
      body: [el("p", null, text), commandLine(command)],
      actions: [button(question, null, { type: "submit", class: "primary" })],
      onsubmit: () => { box.close(); return run(); },
    });
  }

  function moveLeader(member) {
    confirm(`Make ${member.name} the leader`, "Clients may wait for a moment, and repeat their requests.",
      `etcdctl move-leader ${hexId(member.id)}`,
      () => act((leader) => call("maintenance/transfer-leadership", { targetID: member.id }, { member: leader }), `${member.name} is the leader`));
  }

  function promote(member) {
    confirm(`Promote ${member.name}`, "The learner becomes a voting member. It must have caught up with the leader.",
      `etcdctl member promote ${hexId(member.id)}`,
      () => act(() => call("cluster/member/promote", { ID: member.id }), `${member.name} is a voting member`));
  }

  async function downloadSnapshot(control) {
    control.disabled = true;
    fill(failure);
    const parts = [];
    // Without a response, the snapshot is incomplete.
    let [bytes, remaining] = [0, 1];
    try {
      for await (const { blob, remaining_bytes: rest } of stream("maintenance/snapshot", {})) {
        if (!blob) continue;
        // The browser can move a blob to the disk.
        parts.push(new Blob([fromBase64(blob)]));
        bytes += parts.at(-1).size;
        remaining = Number(rest ?? 0);
        control.textContent = `${size(bytes)} of ${size(bytes + remaining)}`;
      }
      if (remaining) throw new Error("The snapshot is incomplete, because the connection was lost. Try again.");
      download(parts, "snapshot.db");
    } catch (error) {
      // The download continues while the user looks at another page.
      if (signal.aborted) notify(`The snapshot was not downloaded. ${errorText(error)}`);
      else fill(failure, problem(error));
    }
    control.textContent = "Download snapshot";
    control.disabled = false;
  }

  followCluster((cluster) => cluster && draw(cluster), signal);
  if (isAdmin()) repeat(readPrograms, REPORT_MS, signal);
  return { update() {}, close: () => stop.abort() };
}
