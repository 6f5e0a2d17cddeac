// The "Try it" panel: shows what a user would get from the flag as currently edited, and why.
import { h, debounced, field, icon, refill, sentence } from "./dom.js";
import {
  USER,
  conditionOf,
  describeCondition,
  groupsOf,
  isFlag,
  isOn,
  showsOn,
  percentOf,
  planOf,
  splitOf,
  toneOf,
} from "./flag_model.js";
import { inquire } from "./http.js";
import { card, hint, input, padded, redraw } from "./parts.js";
import { urlOf } from "./store.js";
import { parse, same, syntaxFaults } from "./value.js";

const KEPT = "confman.trial";
const PAUSE_MS = 300;
const DETAILED_MAX = 10; // most steps for which the failing condition is looked up

/**
 * Collects the attributes that a rule reads, including through segments and prerequisites. Each
 * maps to true if the attribute is compared with a string.
 * @type {(rule: any, lookUp: (rule: any) => any) => Map<string, boolean>}
 */
const attributesOf = (rule, lookUp) => {
  const found = new Map([[USER, true]]),
    seen = new Set();
  /** @type {(x: any, text: boolean) => void} */
  const walk = (x, text) => {
    if (!x || typeof x !== "object" || seen.has(x)) return;
    seen.add(x);
    const [name] = [x.var].flat();
    if (name && typeof name === "string" && !name.startsWith("$"))
      found.set(name, text || Boolean(found.get(name)));
    // The strings in an `if` are its results. Its conditions are not compared with them.
    if (Array.isArray(x.if))
      for (let i = 0; i < x.if.length - 1; i += 2) walk(x.if[i], false);
    const texts = Array.isArray(x) && x.flat().some((y) => typeof y === "string");
    for (const inner of [...Object.values(x), lookUp(x)]) walk(inner, texts);
  };
  walk(rule, false);
  return found;
};

/**
 * Returns a copy of the flag with one variant per step, so that the server's result identifies the
 * matching step.
 * @type {(d: any) => any}
 */
const probeOf = (d) => {
  const { steps } = planOf(d),
    { schedule, prerequisites, bucketing } = d;
  const names = ["none", "rest", ...steps.map((_, i) => String(i))];
  return {
    schedule,
    prerequisites,
    bucketing,
    kill: !isOn(d),
    defaultVariant: "none",
    variants: Object.fromEntries(names.map((x) => [x, x])),
    targeting: { if: [...steps.flatMap((x, i) => [x.when, String(i)]), true, "rest"] },
  };
};

/**
 * Returns the attribute that a split hashes, or "" if it hashes the result of another rule.
 * @type {(split: import("./flag_model.js").Split) => string}
 */
const attributeOfSplit = ({ by }) => {
  const [name] = by.length ? [by[0]?.var].flat() : [USER];
  return typeof name === "string" ? name : "";
};

/**
 * @type {(d: any, answer: any, step: string, typed: Record<string, string>, unmet: any[]) => any}
 */
const explanation = (d, answer, step, typed, unmet) => {
  if (answer.errorCode === "TARGETING_KEY_MISSING")
    return hint("Enter a user ID: the percentage depends on it.");
  if (answer.errorCode) return h("p", { class: "problem" }, sentence(answer.errorDetails));
  /** @type {(fits: boolean, text: string) => HTMLElement} */
  const reason = (fits, text) =>
    h("li", { class: !fits && "hint" }, icon(fits ? "check" : "close"), h("span", {}, text));
  const { steps, rest } = planOf(d),
    at = step === "rest" ? steps.length : Number(step);
  const split = splitOf(steps[at] ? steps[at].then : rest);
  const by = split ? attributeOfSplit(split) : "",
    needed = by === USER ? "a user ID" : by ? `the attribute ${by}` : "a value from its rule";
  const lines =
    step === "none"
      ? [
          reason(
            false,
            isOn(d)
              ? sentence(answer.trace[answer.trace.length - 1])
              : `The flag ${showsOn(d) ? "skips its steps" : "is switched off"}.`,
          ),
        ]
      : [
          d.schedule && reason(true, "Within the schedule"),
          (d.prerequisites || []).map((/** @type {any} */ x) =>
            reason(true, `${x.flag} gives ${x.variant}`),
          ),
          steps
            .slice(0, at + 1)
            .map((x, i) =>
              reason(
                i === at,
                `Step ${i + 1} ${i === at ? "matches" : "does not match"}: ` +
                  `${describeCondition(unmet[i] || x.when)}`,
              ),
            ),
          split
            ? answer.reason === "DEFAULT"
              ? reason(false, `The split needs ${needed}, so the default applies`)
              : reason(
                  true,
                  `${typed[by] || "The user"} is in the ` +
                    `${percentOf(split, answer.variant)}% share of “${answer.variant}”`,
                )
            : step === "rest" &&
              reason(true, steps.length ? "All others get this" : "All users get this"),
        ];
  return [
    h(
      "p",
      { class: "with result" },
      h("span", { class: `dot ${toneOf(d, answer.variant)}` }),
      `Result: ${answer.variant ?? "the caller's default"}` +
        `${steps[at] ? `, by step ${at + 1}` : ""}`,
    ),
    h("ul", { class: "verdicts" }, lines),
  ];
};

/**
 * @param {string} name @param {string} environment
 * @param {(rule: any) => any} lookUp returns the segment or flag that a rule refers to
 * @param {(step: string) => any} mark
 */
export function trial(name, environment, lookUp, mark) {
  /** @type {Record<string, string>} */
  const typed = Object.assign(
    Object.create(null),
    JSON.parse(sessionStorage.getItem(KEPT) || "{}"),
  );
  const fields = h("div", { class: "group context" }),
    result = h("div", { class: "group answer", role: "status" }),
    scope = hint();
  /** @type {any} */
  let definition;
  /** @type {Map<string, boolean>} */
  let attributes = new Map();
  let asked = 0,
    isEdited = false;

  function context() {
    const all = Object.create(null);
    for (const [path, isText] of attributes) {
      const text = typed[path],
        names = path.split("."),
        last = String(names.pop());
      if (!text) continue;
      const parent = names.reduce(
        (at, x) => (at[x] = Object.assign(Object.create(null), at[x])),
        all,
      );
      parent[last] =
        (isText && text[0] !== "[") || syntaxFaults("json", text).length ? text : parse(text);
    }
    return all;
  }
  /**
   * Returns the first failing condition among those joined by "and".
   * @param {any} when @param {string} url
   */
  async function firstUnmet(when, url) {
    const parts = (groupsOf(when) || []).map((rows) => conditionOf([rows]));
    if (parts.length < 2) return when;
    const probe = probeOf({ targeting: { if: parts.flatMap((x) => [{ "!": [x] }, null]) } });
    return parts[(await inquire(url, { context: context(), definition: probe })).variant];
  }
  async function run() {
    if (!isFlag(definition)) return;
    const mine = ++asked,
      d = definition,
      url = urlOf("flag", name, environment).replace("?", ":explain?");
    try {
      const [answer, probe] = await Promise.all(
        [d, probeOf(d)].map((x) => inquire(url, { context: context(), definition: x })),
      );
      const passed = probe.variant === "rest" ? Infinity : Number(probe.variant) || 0;
      const unmet = await Promise.all(
        planOf(d)
          .steps.slice(0, Math.min(passed, DETAILED_MAX))
          .map((x) => firstUnmet(x.when, url)),
      );
      if (mine !== asked) return;
      refill(result, explanation(d, answer, probe.variant, typed, unmet));
      mark(Object.keys(context()).length ? probe.variant : "none");
    } catch (e) {
      // Trying a definition requires read permission on its prerequisites and segments. The
      // published definition does not, but its result says nothing about an edit.
      const published =
        /** @type {any} */ (e).status === 403 &&
        !isEdited &&
        (await inquire(url, { context: context() }).catch(() => null));
      if (mine !== asked) return;
      mark("none");
      if (published)
        return refill(
          result,
          h("p", { class: "result" }, `Result: ${published.variant ?? "no variant"}`),
          published.trace.map(sentence).join(" "),
        );
      refill(result, h("p", { class: "problem" }, /** @type {Error} */ (e).message));
    }
  }
  const soon = debounced(PAUSE_MS, run);
  /** @param {string} attribute */
  function attributeField(attribute) {
    const box = input(typed[attribute], { placeholder: attribute === USER && USER });
    box.oninput = () => {
      typed[attribute] = box.value;
      sessionStorage.setItem(KEPT, JSON.stringify(typed));
      soon();
    };
    // Flags of older releases can have spaces around an attribute, which a label would hide.
    const label = attribute === attribute.trim() ? attribute : `“${attribute}”, with the space`;
    return field(attribute === USER ? "User ID" : label, box);
  }
  return {
    node: card("Try it", padded(fields, result), scope),
    run,
    /** @param {any} d @param {boolean} edited */
    show(d, edited) {
      const before = [...attributes.keys()];
      definition = d;
      isEdited = edited;
      attributes = attributesOf(d, lookUp);
      scope.textContent = edited ? "includes your change" : "as published";
      if (!same(before, [...attributes.keys()]))
        redraw(fields, [...attributes.keys()].map(attributeField));
      soon();
    },
  };
}
