// What a rollout's metrics show: the server's verdict, the groups' figures, and their difference
// over time.
import { h, svg, clock, plural } from "./dom.js";
import { card, facts, hint, stated } from "./parts.js";
import { amount, measureOf, numeric, unitOf } from "./project_metrics.js";

/**
 * @typedef {{count: number, mean: number}} Group
 * @typedef {{difference?: number, low?: number, high?: number}} Estimate
 * @typedef {{at_ms: number, wave: number, difference: number, low?: number, high?: number}} Point
 * @typedef {Estimate & import("./project_metrics.js").Measure & {metric: string, compares: string,
 *   verdict: string, why: string, new?: Group, control?: Group, past?: Group, confidence?: number,
 *   history?: Point[]}} Outcome
 * @typedef {{what: string, wave: number, time: string}} Event
 */

/** @type {Record<string, string>} */
const TONES = { good: "good", holds: "hold", breaks: "bad" };

/** @type {(o: Outcome, x: number) => string} */
const signed = (o, x) => (x > 0 ? "+" : x < 0 ? "−" : "") + amount(o, Math.abs(x), "");
/** @type {(o: Outcome, x: number) => string} */
const withUnit = (o, x) => signed(o, x) + unitOf(o, x);
/** @type {(o: Outcome, e: Estimate) => string} */
const interval = (o, { low, high }) =>
  low === undefined || high === undefined ? "" : `${signed(o, low)} to ${signed(o, high)}`;
/** @type {(o: Outcome) => number} */
const harmfulMargin = (o) => (o.better === "higher" ? -o.margin : o.margin);

/**
 * The ends of the vertical axis. The first estimates can be a hundred times wider than the last, so
 * they do not count, and run off the chart.
 * @type {(o: Outcome, points: Point[]) => number[]}
 */
function rangeOf(o, points) {
  const width = (/** @type {Point} */ p) => (p.high ?? 0) - (p.low ?? 0);
  const settled = points
    .slice(points.length / 3)
    .filter((p) => width(p) <= 3 * width(points[points.length - 1]))
    .flatMap((p) => [p.low ?? p.difference, p.high ?? p.difference]);
  const low = Math.min(0, harmfulMargin(o), ...settled),
    high = Math.max(0, harmfulMargin(o), ...settled);
  return [low - (high - low) / 6, high + (high - low) / 6].map((x) => Number(x.toPrecision(2)));
}

/**
 * The chart in words: the last estimate of each wave.
 * @type {(o: Outcome, points: Point[]) => string}
 */
const describe = (o, points) =>
  points
    .filter((p, i) => p.wave !== points[i + 1]?.wave)
    .map((p) => {
      const range = interval(o, p) && `, with an interval of ${interval(o, p)}`;
      return `Difference in wave ${p.wave}: ${withUnit(o, p.difference)}${range}.`;
    })
    .join(" ");

/** @type {(o: Outcome, points: Point[], log: Event[]) => HTMLElement | null} */
function chart(o, points, log) {
  if (!points.length) return null;
  const last = points[points.length - 1],
    margin = harmfulMargin(o);
  const waves = log.filter((e) => e.what === "wave" && e.wave <= last.wave);
  const start = Math.min(points[0].at_ms, ...waves.map((e) => Date.parse(e.time))),
    [bottom, top] = rangeOf(o, points);
  // Positions are percentages, so that the chart takes any width, and its text keeps its size.
  const x = (/** @type {number} */ ms) => (100 * (ms - start)) / (last.at_ms - start || 1),
    y = (/** @type {number} */ value) => (100 * (top - value)) / (top - bottom);
  const along = (/** @type {keyof Estimate} */ name) =>
    points.filter((p) => name in p).map((p) => `${x(p.at_ms)},${y(Number(p[name]))}`);
  /** @type {(value: number, name: string) => Element} */
  const level = (value, name) =>
    svg("line", { class: name, x2: 100, y1: y(value), y2: y(value) });
  const plot = svg(
    "svg",
    { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
    svg("polygon", { points: [...along("low"), ...along("high").reverse()].join(" ") }),
    level(0, "zero"),
    level(margin, "margin"),
    svg("polyline", { points: along("difference").join(" ") }),
  );
  const marks = waves.map((e, i) => {
    const at = x(Date.parse(e.time)),
      room = (waves[i + 1] ? x(Date.parse(waves[i + 1].time)) : 100) - at;
    return [
      svg("line", { class: "wave", x1: `${at}%`, x2: `${at}%`, y1: -18, y2: "100%" }),
      room > 4 && svg("text", { x: `${at}%`, dx: 4, y: -7 }, room > 20 && "Wave ", e.wave),
    ];
  });
  // A label is left out if it would overlap an earlier one.
  const labels = [0, margin, top, bottom]
    .filter((v, i, all) => all.slice(0, i).every((other) => Math.abs(y(v) - y(other)) > 9))
    .map((v) => svg("text", { class: "tick", x: -6, y: `${y(v)}%`, dy: 4 }, signed(o, v)));
  /** @type {(name: string, text: string) => HTMLElement} */
  const key = (name, text) => h("span", { class: `key ${name}` }, text);
  return h(
    "div",
    { class: "outcome-chart label" },
    svg(
      "svg",
      { role: "img", "aria-label": describe(o, points) },
      plot,
      marks,
      labels,
      svg("circle", { cx: "100%", cy: `${y(last.difference)}%`, r: 3 }),
    ),
    h("p", { class: "line times" }, [start, last.at_ms].map((t) => hint(clock(t, true)))),
    h(
      "p",
      { class: "line" },
      key("difference", o.kind === "mean" ? "Difference" : "Difference in percentage points"),
      "low" in last && key("band", "Interval"),
      key("margin", "Margin of harm"),
    ),
  );
}

/** @type {(o: Outcome) => HTMLElement} */
function figures(o) {
  const byHost = o.compares === "hosts";
  /** @type {(name: string, g?: Group) => any} */
  const group = (name, g) =>
    g && [name, [h("b", {}, amount(o, g.mean)), hint(` in ${plural(g.count, "outcome")}`)]];
  const level = `${amount({ kind: "rate" }, o.confidence ?? 0)} interval`;
  return facts([
    group(byHost ? "Changed hosts" : "New value", o.new),
    group(o.new ? "Their past" : "So far", o.past),
    group(byHost ? "Other hosts" : "Control", o.control),
    o.difference !== undefined && ["Difference", h("b", {}, withUnit(o, o.difference))],
    interval(o, o) && [level, interval(o, o)],
    ["Margin", withUnit(o, harmfulMargin(o))],
  ]);
}

/** Returns a card for each metric that watches a rollout. */
export const outcomeCards = (/** @type {Record<string, any>} */ r) =>
  numeric(r.outcomes ?? []).map((/** @type {Outcome} */ o) =>
    card(
      o.metric,
      h(
        "div",
        { class: "padded stack outcome" },
        stated(TONES[o.verdict] || "idle", `${o.why}.`),
        o.compares === "nothing" && o.new && hint("These figures are from earlier waves."),
        h("div", { class: "railed" }, chart(o, o.history ?? [], r.log), figures(o)),
      ),
      hint(measureOf(o)),
    ),
  );
