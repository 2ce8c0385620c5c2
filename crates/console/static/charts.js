// Graphs of the members' samples (`doctor.proto`), drawn by uPlot. Times are milliseconds since 1970.

import { el, fill } from "./dom.js";
import { number, shortTime, size } from "./format.js";

/** @typedef {{id: string, name: string, samples: Record<string, any>[], starts: Set<number>, elections: number[],
 *   pending: number, isMissing: boolean}} Series */
/** @typedef {{time: number, kind: string, name: string}} Mark */

const sum = (samples, field) => samples.reduce((total, sample) => total + (sample[field] ?? 0), 0);
const ratio = (field, divisor) => (samples) => (sum(samples, divisor) ? sum(samples, field) / sum(samples, divisor) : null);
const highest = (field) => (samples) => Math.max(...samples.map((sample) => sample[field] ?? 0));
const rounded = (value) => number(value.toPrecision(3));
const millis = (seconds) => `${rounded(seconds * 1000)} ms`;

/** Distances between the labels of an axis with whole numbers. */
const POWERS_OF_TWO = Array.from({ length: 44 }, (_, i) => 2 ** i);

const GRAPHS = [
  { title: "Requests per second", value: ratio("requests", "seconds"), text: rounded },
  { title: "Mean latency of writes", value: ratio("write_seconds", "writes"), text: millis },
  { title: "99th percentile of writes", value: (samples) => highest("write_p99_seconds")(samples) || null, text: millis },
  { title: "Mean time of syncs", value: ratio("sync_seconds", "syncs"), text: millis },
  { title: "Size of the database", value: highest("size_bytes"), text: size, steps: POWERS_OF_TWO },
  { title: "Lag: entries to apply", value: highest("apply_lag"), text: rounded, steps: POWERS_OF_TWO },
  { title: "Memory", value: highest("memory_bytes"), text: size, steps: POWERS_OF_TWO },
];

/** The colours of members, and of the rest. They suit light and dark pages, because a canvas cannot use the style sheet. */
const COLOURS = ["#1a9c88", "#d9822b", "#5b84ea", "#c65fb5", "#8f9a27", "#de5b5b", "#3aa5cc"];
const [GREY, GRID] = ["#7b8794", "#7b879426"];
const SYMBOLS = { Start: "▲", Election: "◆", Repair: "✚" };
const HEIGHT = 140;
const POINTS_MAX = 180;
/** Members report the same election in samples that end at most this far apart. */
const SAMPLE_MS = 10_000;

export class Charts {
  constructor() {
    this.boxes = GRAPHS.map(() => el("div"));
    this.list = el("ul", { class: "marks", tabindex: 0, "aria-label": "Events" });
    const card = (title, content) => el("section", { class: "card" }, el("h2", null, title), content);
    this.element = el("div", { class: "charts" }, GRAPHS.map(({ title }, i) => card(title, this.boxes[i])), card("Events", this.list));
    this.plots = [];
    this.names = "";
    /** @type {Mark[]} */
    this.marks = [];
    this.observer = new ResizeObserver(() => this.plots.forEach((plot) => plot.setSize(this.size())));
    this.observer.observe(this.list);
  }

  size() {
    return { width: this.boxes[0].clientWidth, height: HEIGHT };
  }

  /**
   * Shows the last `period`, or less if the members have not run for so long.
   * @param {Series[]} series
   * @param {number} period
   */
  show(series, period) {
    const sampled = series.filter(({ samples }) => samples.length);
    if (!sampled.length) return;
    const end = Math.max(...sampled.map(({ samples }) => samples.at(-1).time));
    const earliest = Math.max(end - period, Math.min(...sampled.flatMap(({ starts }) => [...starts])));
    const step = 1000 * Math.ceil((end - earliest + 1) / POINTS_MAX / 1000);
    const start = earliest - (earliest % step);
    const times = Array.from({ length: Math.floor((end - start) / step) + 1 }, (_, i) => start + i * step);
    const groups = series.map(({ samples }) => group(samples, times, step));
    this.marks = marks(series).filter(({ time }) => time >= start);
    fill(this.list, this.marks.toReversed().map(({ time, kind, name }) => el("li", null, shortTime(time), ` ${SYMBOLS[kind]} ${kind}`, name && ` of ${name}`)),
      !this.marks.length && el("li", null, "No elections, repairs or restarts."));
    const names = series.map(({ name }) => name);
    if (names.join() !== this.names) {
      this.names = names.join();
      this.plots.forEach((plot) => plot.destroy());
      this.plots = GRAPHS.map((graph, i) => new globalThis.uPlot(this.options(graph, names), [], this.boxes[i]));
    }
    GRAPHS.forEach(({ value }, i) => {
      this.plots[i].setData([times, ...groups.map((member) => member.map((samples) => (samples.length ? value(samples) : null)))]);
    });
  }

  /**
   * @param {(typeof GRAPHS)[number]} graph
   * @param {string[]} names
   */
  options({ text, steps }, names) {
    const axis = { stroke: GREY, grid: { stroke: GRID, width: 1 }, ticks: { show: false } };
    const clock = (time, step = 0) => new Date(time).toLocaleTimeString("en-GB", { timeStyle: step < 60_000 ? "medium" : "short" });
    const legend = (format) => (_, value) => (typeof value === "number" ? format(value) : "");
    return {
      ...this.size(), ms: 1, padding: [14, 28, 0, 0], cursor: { y: false, drag: { x: false } },
      scales: { y: { range: (_, _min, max) => [0, max * 1.1 || 1] } },
      axes: [
        { ...axis, size: 24, space: 70, values: (_, ticks, _axis, _space, step) => ticks.map((time) => clock(time, step)) },
        { ...axis, size: 62, space: 24, incrs: steps, values: (_, ticks) => ticks.map(text) },
      ],
      series: [{ value: legend(clock) }, ...names.map((label, i) => (
        { label, stroke: COLOURS[i % COLOURS.length], width: 1.5, value: legend(text), points: { show: false, size: 4, filter: isolatedPoints } }))],
      hooks: { drawAxes: [(plot) => drawMarks(plot, this.marks)] },
    };
  }

  close() {
    this.observer.disconnect();
    this.plots.forEach((plot) => plot.destroy());
  }
}

/**
 * Returns the samples that overlap the step after each time. The members take their samples at different times.
 * @param {Series["samples"]} samples
 * @param {number[]} times
 * @param {number} step
 */
function group(samples, times, step) {
  const groups = times.map(() => []);
  const index = (time) => Math.floor((time - times[0]) / step);
  for (const sample of samples) {
    for (let i = Math.max(0, index(sample.time - sample.seconds * 1000)); i <= index(sample.time); i += 1) groups[i]?.push(sample);
  }
  return groups;
}

/**
 * Returns the events, the oldest first.
 * @param {Series[]} series
 * @returns {Mark[]}
 */
function marks(series) {
  const times = (samples, field) => samples.filter((sample) => sample[field]).map(({ time }) => Number(time));
  const elections = [];
  const isNear = (all, time) => all.some((other) => Math.abs(time - other) <= SAMPLE_MS);
  // A member that was cut off learns of an election only when it returns, and one that starts does not count its first leader.
  const isConfirmed = (time) => 2 * series.filter((one) => isNear(one.elections, time)).length
    >= series.filter(({ samples, starts }) => isNear(samples.map((sample) => sample.time), time) && !isNear([...starts], time)).length;
  for (const one of series) elections.push(...one.elections.filter((time) => isConfirmed(time) && !isNear(elections, time)));
  return [
    ...elections.map((time) => ({ time, kind: "Election", name: "" })),
    ...series.flatMap(({ name, starts }) => Array.from(starts, (time) => ({ time, kind: "Start", name }))),
    ...series.flatMap(({ name, samples }) => times(samples, "repairs").map((time) => ({ time, kind: "Repair", name }))),
  ].sort((a, b) => a.time - b.time);
}

/**
 * Returns the indices of the values without a neighbour, which a line would not show.
 * @param {{data: (number | null)[][]}} plot
 * @param {number} line
 */
function isolatedPoints({ data }, line) {
  return data[line].flatMap((value, i, all) => (value !== null && (all[i - 1] ?? all[i + 1] ?? null) === null ? [i] : []));
}

/**
 * @param {any} plot
 * @param {Mark[]} all
 */
function drawMarks(plot, all) {
  const { ctx, bbox } = plot;
  ctx.save();
  Object.assign(ctx, { fillStyle: GREY, textAlign: "center", textBaseline: "bottom" });
  for (const { time, kind } of all) {
    const x = plot.valToPos(Math.min(time, plot.scales.x.max), "x", true);
    ctx.fillRect(x, bbox.top, 0.5 * devicePixelRatio, bbox.height);
    ctx.fillText(SYMBOLS[kind], x, bbox.top);
  }
  ctx.restore();
}
