// The first page: the findings of the doctor, the members, and graphs of the last hours. The member runs the checks.

import { el, fill, loading, update as updateElement } from "./dom.js";
import { call } from "./api.js";
import { Charts } from "./charts.js";
import { commandLine } from "./command.js";
import { memberCards } from "./summary.js";
import { duration, number } from "./format.js";
import { live } from "./live.js";
import { followCluster, health } from "./members.js";
import * as route from "./route.js";

export const title = "Overview";

/** The pause between two examinations, which take seconds. */
const REPORT_MS = 15_000;
/** Time for the response with a member's samples. */
const SERIES_TIMEOUT_MS = 5000;
/** The periods of the graphs, by minutes. Members keep the longest one. */
const PERIODS = { 15: "Last 15 minutes", 60: "Last hour", 360: "Last 6 hours" };
const MINUTES_MAX = 360;
/** The classes of the verdicts. */
const KINDS = { well: "good", "partly-examined": "warn", problems: "bad" };

/** @param {HTMLElement} main */
export function open(main) {
  const stop = new AbortController();
  const { signal } = stop;
  const findings = el("div", { class: "findings" }, examining());
  const cards = el("div", null, loading());
  const missing = el("p", { class: "note" });
  const period = el("select", { "aria-label": "Period", onchange: () => route.go(route.link("overview", { minutes: period.value })) },
    Object.entries(PERIODS).map(([value, label]) => el("option", { value }, label)));
  const charts = new Charts();
  fill(main, el("div", { class: "page" }, el("h1", { class: "offscreen" }, title), findings, cards,
    el("div", { class: "bar" }, period, missing), charts.element));
  /** @type {import("./charts.js").Series[]} */
  let series = [];
  /** The members with troubles and the alarms, as a text; `null` while their state is unknown. */
  let troubles = "[]";
  let isReadingSeries = false;
  /** The latest state of the members, and their facts in the latest report. */
  let [latest, facts] = [null, []];

  function drawCards() {
    if (latest) updateElement(cards, memberCards(latest, ({ name }) => factLines(facts.find((row) => row.name === name))));
  }

  /** @param {import("./api.js").Options} options */
  async function examine(options) {
    const troublesBefore = troubles;
    const { members, ...report } = await call("doctor/report", {}, options);
    facts = members;
    drawCards();
    if (troubles === null || (report.well && troubles !== troublesBefore)) return;
    updateElement(findings, el("p", { class: `verdict state ${KINDS[report.verdict]}` }, report.summary), report.causes.map(findingCard));
    announce(!report.well);
  }

  /** An earlier verdict says nothing about the present. */
  function removeVerdict() {
    updateElement(findings, examining());
  }

  /**
   * Adds the new samples of a member. The page keeps earlier ones when the member stops or restarts.
   * @param {import("./members.js").Member} member
   */
  async function readSeries({ id, name, error }) {
    const known = series.find((one) => one.id === id) ?? { id, samples: [], starts: new Set(), elections: [], pending: 0 };
    const options = { signal, isBackground: true, timeout: SERIES_TIMEOUT_MS, member: id };
    const reply = !error && await call("doctor/series", { after: known.samples.at(-1)?.time }, options).catch(() => null);
    if (!reply) return { ...known, name, isMissing: true };
    const all = known.samples.concat(reply.samples ?? []);
    const samples = all.filter(({ time }) => all.at(-1).time - time < MINUTES_MAX * 60_000);
    // The unfinished sample has an election at once. `pending` is its number, which the finished sample repeats.
    let pending = known.starts.has(Number(reply.start_time)) ? known.pending : 0;
    const elections = [...known.elections];
    for (const { time, elections: count = 0 } of [...reply.samples ?? [], reply.current]) {
      if (count > pending) elections.push(Number(time));
      pending = 0;
    }
    return { id, name, samples, elections, pending: reply.current.elections ?? 0, starts: known.starts.add(Number(reply.start_time)), isMissing: false };
  }

  /** @param {import("./members.js").Cluster | null} cluster */
  async function showMembers(cluster) {
    // The verdict must not contradict the cards until the next regular examination.
    const failed = cluster?.members.filter((member) => health(member)[1] === "bad").map(({ id }) => id);
    const found = cluster && JSON.stringify([...failed, ...cluster.alarms]);
    if (found !== troubles) {
      troubles = found;
      if (!cluster || !findings.querySelector(".verdict.bad")) removeVerdict();
      if (cluster) examineNow(true);
    }
    if (!cluster) return;
    latest = cluster;
    drawCards();
    if (isReadingSeries) return;
    isReadingSeries = true;
    series = await Promise.all(cluster.members.map(readSeries));
    isReadingSeries = false;
    if (signal.aborted) return;
    const names = series.filter(({ isMissing }) => isMissing).map(({ name }) => name).join(", ");
    fill(missing, names && `No new samples from ${names}. Only running members of Quorate have samples.`);
    update();
  }

  function update() {
    period.value = route.text(route.read(), "minutes");
    period.value ||= MINUTES_MAX;
    charts.show(series, period.value * 60_000);
  }

  update();
  const examineNow = live(examine, { signal, every: REPORT_MS, patience: REPORT_MS, onstale: removeVerdict });
  followCluster(showMembers, signal);
  signal.addEventListener("abort", () => {
    charts.close();
    announce(false);
  });
  return { update, close: () => stop.abort() };
}

/** @param {{severity: string, text: string, evidence: string, effects?: string[], remedy: string, command: string | null}} finding */
function findingCard({ severity, text, evidence, effects, remedy, command }) {
  const [label, kind] = severity === "problem" ? ["Problem: ", "bad"] : ["Advice: ", "warn"];
  return el("section", { class: "card finding" },
    el("h2", null, el("span", { class: kind }, label), text),
    el("p", { class: "note" }, evidence), effects && el("ul", { class: "note" }, effects.map((effect) => el("li", null, effect))),
    el("p", null, remedy), command && commandLine(command));
}

function examining() {
  return el("p", { class: "verdict loading" }, "Examining the cluster …");
}

/**
 * Keeps the badge in the header from being green beside a problem.
 * @param {boolean} hasProblems
 */
function announce(hasProblems) {
  dispatchEvent(new CustomEvent("problems", { detail: hasProblems }));
}

/** @param {Record<string, any>} [row] The facts of a member in the report. */
function factLines(row) {
  if (!row) return [];
  const age = (time) => (Date.now() - time) / 1000;
  const { program, round_trips: trips, backup, certificate_expiry_time: expiry } = row;
  const backupText = () => {
    if (backup.error) return "has an error";
    if (backup.is_continuous) return backup.lag_seconds < 1 ? "current" : `${duration(backup.lag_seconds)} behind`;
    return backup.snapshot_time ? `snapshot ${duration(age(backup.snapshot_time))} ago` : "none known";
  };
  return [
    program,
    ...trips.map(({ to, seconds }) => `Round trip to ${to}: ${number(Number((seconds * 1000).toPrecision(2)))} ms`),
    backup && `Backup: ${backupText()}`,
    expiry && (age(expiry) < 0 ? `Certificates: valid for ${duration(-age(expiry))}` : "Certificates: expired"),
  ].filter(Boolean).map((text) => el("span", { class: "note" }, text));
}
