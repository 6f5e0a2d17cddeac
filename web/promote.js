// Promotion: the differences between two environments, of which the user ticks some to copy.
import { h, count, dialog, explain, field, orStay, plural, refill } from "./dom.js";
import { copySharedSegments } from "./flag_segments.js";
import { call, inquire, queryOf } from "./http.js";
import { checkbox, cut, hint, select, table } from "./parts.js";
import { review, withFaults } from "./publish.js";
import { worded } from "./refusal.js";
import { labelled, shortEnvironment } from "./scope.js";
import { previewOf } from "./value.js";

// A dry run of a draft passes the guards, which the review then explains.
const PLAN = { dry_run: "draft", confirm: true, force: true };

/** @type {(body: object, query: object) => Promise<any>} */
const request = (body, query) => call("POST", `/v1/promote?${queryOf(query)}`, body);

/**
 * Opens the review of the server's plan. Throws `unchanged`, or the warnings, if the plan is empty.
 * @param {object} body @param {string} unchanged
 * @param {{verb?: string, what?: string, summary: string, said?: string}} words as for the review
 */
async function reviewPromotion(body, unchanged, words) {
  const plan = await request(body, PLAN).catch(withFaults);
  if (!plan.changed) throw new Error(plan.warnings?.map(worded).join(" ") || unchanged);
  return review({
    plan,
    send: (query, change_log) => request({ ...body, change_log }, query),
    ...words,
  });
}

/**
 * Promotes one flag. The server reads it, because the page's own copy may be out of date.
 * @param {string} name @param {string} from @param {string} to
 */
export async function copyFlag(name, from, to) {
  if (!(await copySharedSegments(name, from, to))) return;
  await reviewPromotion({ from, to, flags: [name] }, `${name} is the same in ${from} and ${to}.`, {
    what: name,
    summary: `This copies the flag as it is published in ${from}.`,
    said: `${name} is copied to ${to}.`,
  });
}

/** @type {(item: any, side: "from" | "to") => HTMLElement} */
function valueCell(item, side) {
  const x = (item.effective ?? item)[side];
  if (!x) return hint(item.change === (side === "to" ? "removed" : "added") ? "–" : "not shown");
  const text = x.audience ?? previewOf(x);
  return h(
    "span",
    {},
    cut(text, "mono"),
    x.inherited && hint(` from ${shortEnvironment(x.environment)}`),
  );
}

/**
 * Resolves as the review does. Named configs and flags narrow the list, and are ticked at first.
 * @param {{view: import("./view.js").View, names: string[], shown?: string[],
 *   configs?: string[], flags?: string[]}} of `names` are the environments to choose from; the
 *   last two of `shown` are chosen at first
 */
export function promote({ view: { project }, names, shown = [], configs, flags }) {
  const first = (shown.length > 1 ? shown : names).slice(-2);
  const [source, target] = first.map((x) => select("", labelled(project, names), x, list)),
    place = h("div", { class: "group" });
  /** @type {Set<any>} */
  let ticked = new Set();
  const ends = () => ({ from: source.value, to: target.value, project: project?.name });
  const isNamed = (/** @type {any} */ x) =>
    (x.kind === "flag" ? flags : x.kind === "config" ? configs : [])?.includes(x.key);

  function sameness() {
    const named = configs ?? flags;
    if (!named) return "Nothing differs between";
    const noun = configs ? "config" : "flag";
    return named.length > 1
      ? `These ${plural(named.length, noun)} are the same in`
      : `This ${noun} is the same in`;
  }
  /** @param {any} found the server's list of differences */
  function differences(found) {
    /** @type {any[]} */
    const items = found.items.filter((/** @type {any} */ x) => !(configs || flags) || isNamed(x));
    const copies = items.filter((x) => x.change !== "removed");
    ticked = new Set(copies.filter(isNamed));
    const boxes = items.map((x) =>
      checkbox(
        [cut(x.key), x.kind !== "config" && hint(x.kind), x.change === "removed" && hint("delete")],
        ticked.has(x),
        (on) => (on ? ticked.add(x) : ticked.delete(x)),
      ),
    );
    const tickAll = (/** @type {boolean} */ on) =>
      items.forEach((x, i) => {
        const differs = x.change !== "removed" && ticked.has(x) !== on;
        if (differs) boxes[i].querySelector("input")?.click();
      });
    const rows = items.map((x, i) => [boxes[i], valueCell(x, "to"), valueCell(x, "from")]);
    if (!rows.length) return hint(`${sameness()} ${source.value} and ${target.value}.`);
    return [
      copies.length > 1 && checkbox("All, except deletions", ticked.size > 0, tickAll),
      table("Differences", ["Name", `In ${source.value}`, `In ${target.value} now`], rows),
      found.changed > found.items.length &&
        hint(
          `These are the first ${count(items.length)} of ${plural(found.changed, "difference")}. ` +
            "To promote others, select them in the list of configs or flags.",
        ),
    ];
  }
  async function list() {
    const pair = () => `${source.value}/${target.value}`,
      asked = pair();
    ticked = new Set();
    refill(place, hint("Comparing…"));
    try {
      let found = await inquire("/v1/promote", ends());
      if (found.changed > found.items.length && (configs || flags))
        found = await request({ ...ends(), configs, flags, prune: true }, PLAN);
      if (asked === pair()) refill(place, differences(found));
    } catch (e) {
      if (asked === pair()) refill(place, h("p", { class: "problem" }, explain(e).join("\n")));
    }
  }
  async function submit() {
    if (!ticked.size) throw new Error("Tick the configs and flags to promote.");
    const all = [...ticked],
      keys = (/** @type {string} */ kind) => all.filter((x) => x.kind === kind).map((x) => x.key);
    const prune = all.some((x) => x.change === "removed"),
      body = { configs: keys("config"), flags: keys("flag"), segments: keys("segment"), prune };
    return orStay(
      reviewPromotion({ ...ends(), ...body }, "These no longer differ.", {
        verb: "Promote",
        summary: `From ${source.value} to ${target.value}.`,
      }),
    );
  }
  list();
  return dialog({
    title: "Promote",
    wide: true,
    action: "Review",
    body: [h("div", { class: "fields" }, field("From", source), field("To", target)), place],
    submit,
  });
}
