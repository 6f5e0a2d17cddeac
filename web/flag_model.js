// Converts a flag's definition to and from a list of steps, in which the first match decides.
// Anything that this module does not understand is preserved unchanged.
import { clock, plural } from "./dom.js";
import { OPERATORS, rowOf, ruleOf, userList } from "./flag_rules.js";
import { same } from "./value.js";

/**
 * @typedef {{when: any, then: any}} Step a JSONLogic condition, and a variant or a split
 * @typedef {{steps: Step[], rest: any}} Plan rest: the result if no step matches; null means the
 *   default variant
 * @typedef {import("./flag_rules.js").Row} Row
 * @typedef {(name: string) => any} Finder a flag's definition; null if there is no such flag, and
 *   undefined if that is unknown
 * @typedef {{by: any[], parts: [string, number][], total: number}} Split
 */

export const USER = "targetingKey";
const CHAIN_MAX = 8, // as on the server
  STEPS_MAX = 200; // flags that are looked at for one flag's prerequisites
const WHOLE = 10000; // number of buckets behind the "percentage" shorthand

/**
 * Converts a JSON number to a Number, even if it is stored as raw JSON text.
 * @type {(x: any) => number}
 */
const numberOf = (x) => Number(JSON.stringify(x));
/**
 * Returns the rule's arguments if its operation is `name`, else null.
 * @type {(rule: any, name: string) => any[] | null}
 */
const argumentsOf = (rule, name) =>
  rule && Array.isArray(rule[name]) && Object.keys(rule).length === 1 ? rule[name] : null;
/** @type {(d: any) => boolean} */
const hasRule = (d) => Boolean(d.targeting) && !same(d.targeting, {});
/** @type {(d: any) => boolean} */
const isBare = (d) =>
  "enabled" in d && !d.variants && !hasRule(d) && !("percentage" in d) && !d.target_users;
/** @type {(d: any) => boolean} */
const isShort = (d) => "percentage" in d || "target_users" in d || isBare(d);
/** @type {(d: any) => Record<string, any>} */
export const variantsOf = (d) => d.variants || { on: true, off: false };
/** @type {(d: any) => string | null} */
export const defaultOf = (d) =>
  "defaultVariant" in d ? d.defaultVariant : isShort(d) && "off" in variantsOf(d) ? "off" : null;
/**
 * The variant that the flag serves while it is switched off, as the server chooses it.
 * @type {(d: any) => string | undefined}
 */
export const offVariantOf = (d) => {
  const all = variantsOf(d);
  return (
    d.metadata?.offVariant ??
    [defaultOf(d) ?? "", ...Object.keys(all)].find((x) => all[x] === false) ??
    ("off" in all && all.off !== true ? "off" : undefined)
  );
};
/** @type {(d: any) => boolean} */
export const isOn = (d) => Boolean(d) && d.state !== "DISABLED" && !d.kill && d.enabled !== false;
/** @type {(d: any) => "on" | "killed" | "disabled"} */
const switchOf = (d) => (isOn(d) ? "on" : d.state === "DISABLED" ? "disabled" : "killed");
/** @type {(d: any) => any} */
const defaultValueOf = (d) => variantsOf(d)[defaultOf(d) ?? ""];
/**
 * The position of a flag's switch. A killed flag serves its default variant, which may be on.
 * @type {(d: any) => boolean}
 */
export const showsOn = (d) => {
  if (!d || switchOf(d) !== "killed" || defaultOf(d) === d.metadata?.offVariant) return isOn(d);
  const value = defaultValueOf(d);
  return typeof value === "boolean" ? value : defaultOf(d) === "on";
};
/** @type {(d: any) => boolean} */
const hasSavedDefault = (d) => d.metadata?.defaultVariantWhenOn !== undefined;
/** @type {(d: any) => boolean} */
export const isFlag = (d) => Boolean(d) && d.constructor === Object;
/** @type {(d: any, variant: string) => string} */
export const toneOf = (d, variant) => {
  const all = variantsOf(d),
    at = Object.keys(all)
      .filter((x) => all[x] !== false)
      .indexOf(variant);
  return `v${at < 0 ? 0 : (at % 5) + 1}`;
};

/**
 * Returns the definition with the default variant that it gets when it is switched on. While it is
 * off, the server may keep that default in the metadata.
 * @type {(d: any) => any}
 */
export const withSavedDefault = (d) => {
  if (!hasSavedDefault(d)) return d;
  const { defaultVariantWhenOn, ...metadata } = d.metadata;
  const next = { ...d, defaultVariant: defaultVariantWhenOn || null, metadata };
  if (!Object.keys(metadata).length) delete next.metadata;
  return next;
};
/**
 * Reverses withSavedDefault(d) after an edit.
 * @type {(edit: any, d: any) => any}
 */
export const withServedDefault = (edit, d) =>
  hasSavedDefault(d)
    ? {
        ...edit,
        defaultVariant: d.defaultVariant,
        metadata: { ...edit.metadata, defaultVariantWhenOn: edit.defaultVariant ?? false },
      }
    : edit;

/**
 * Returns the edit of a flag that somebody else has changed from `before` to `now`. If they
 * switched it on or off, the edit is switched too. Otherwise the same object is returned.
 * @param {any} edit @param {any} before @param {any} now
 * @param {(d: any, on: boolean) => Promise<any>} switched asks the server
 */
export const withTheirSwitch = async (edit, before, now, switched) => {
  if (![edit, before, now].every(isFlag)) return edit;
  if ([edit, before].map(switchOf).includes(switchOf(now))) return edit;
  return now.state === "DISABLED" ? { ...edit, state: "DISABLED" } : switched(edit, isOn(now));
};

/** @type {(rule: any) => Split | null} */
export const splitOf = (rule) => {
  const all = argumentsOf(rule, "fractional") || [];
  const by = Array.isArray(all[0]) ? [] : all.slice(0, 1),
    entries = all.slice(by.length);
  if (!entries.every((x) => Array.isArray(x) && typeof x[0] === "string" && numberOf(x[1]) >= 0))
    return null;
  /** @type {[string, number][]} */
  const parts = entries.map((x) => [x[0], numberOf(x[1])]);
  const total = parts.reduce((sum, x) => sum + x[1], 0);
  return total ? { by, parts, total } : null;
};
/** @type {(d: any) => string} */
const hashOf = (d) => d.bucketing?.algorithm ?? d.bucketing ?? "flagd";
export const IGNORED_SPLIT = "the default variant, because the split's weights are not integers";
/**
 * True for a split that evaluation ignores: flagd's hashes need integer weights.
 * @type {(d: any, rule: any) => boolean}
 */
export const isIgnored = (d, rule) =>
  /^flagd/.test(hashOf(d)) && Boolean(splitOf(rule)?.parts.some(([, weight]) => weight % 1));
/** @type {(split: Split, weight: number) => number} */
export const shareOf = ({ total }, weight) => Math.round((weight / total) * 1e6) / 1e4;
/** @type {(split: Split, ...variants: string[]) => number} */
export const percentOf = (split, ...variants) =>
  shareOf(
    split,
    split.parts.reduce((sum, [name, weight]) => sum + (variants.includes(name) ? weight : 0), 0),
  );

/**
 * Returns the split with new percentages. The order and the total weight are kept, so that users
 * keep their variant. flagd's hashes need integer weights, and with those a larger total does not
 * reassign any user. Unleash's hashes take the total as their modulus, so it must stay exact.
 * @type {(d: any, split: Split, percents: number[]) => any}
 */
export const resplit = (d, { by, parts, total }, percents) => {
  /** @type {(sum: number) => number[]} */
  const weights = (sum) => percents.map((x) => Math.round(x * sum * 1e4) / 1e6);
  /** @type {(n: number) => number} */
  const edge = (n) => Math.round((percents.slice(0, n).reduce((a, b) => a + b, 0) * total) / 100);
  const hash = hashOf(d);
  const fitting = /^flagd/.test(hash)
    ? [total, 100, WHOLE].map(weights).find((x) => x.every(Number.isInteger)) ||
      weights(1e6).map(Math.round)
    : /^unleash/.test(hash)
      ? percents.map((_, i) => edge(i + 1) - edge(i))
      : weights(total);
  return { fractional: [...by, ...parts.map(([name], i) => [name, fitting[i]])] };
};

/**
 * Returns why the split cannot hold these percentages, or "" if it can. Unleash's hashes have one
 * bucket per unit of the total weight, so each share must be a whole number of buckets.
 * @type {(d: any, split: Split, percents: number[]) => string}
 */
export const resplitError = (d, split, percents) => {
  const step = 100 / split.total;
  const fits = percents.every((x) => Math.abs(x - Math.round(x / step) * step) < 0.005);
  return fits || !/^unleash/.test(hashOf(d))
    ? ""
    : `With Unleash bucketing and weights that add up to ${split.total}, a percentage must be a ` +
        `multiple of ${shareOf(split, 1)}%. You can change the weights in the JSON tab, ` +
        `but another total reassigns users.`;
};

/** @type {(users: string[]) => any} */
export const people = (users) => ({ in: [{ var: USER }, userList(users)] });
/** @type {(when: any) => string[] | null} */
export const peopleOf = (when) => {
  const [who, all] = argumentsOf(when, "in") || [];
  if (!same(who, { var: USER }) || !Array.isArray(all)) return null;
  const users = all.filter((x) => typeof x === "string");
  return same(all, users) || same(when, people(users)) ? users : null;
};

/** @type {(d: any) => Plan} */
export const planOf = (d) => {
  // A bare flag is not a split of 100%: it is also on for callers without a user ID.
  if (isBare(d)) return { steps: [], rest: "on" };
  if (isShort(d)) {
    const weight = Math.ceil(numberOf(d.percentage ?? 0) * 100);
    const steps = d.target_users?.length ? [{ when: people(d.target_users), then: "on" }] : [];
    if (numberOf(d.percentage ?? 0) === 100) return { steps, rest: "on" };
    return {
      steps,
      rest: weight
        ? {
            fractional: [
              ["on", weight],
              [defaultOf(d), WHOLE - weight],
            ],
          }
        : null,
    };
  }
  const steps = [];
  let rest = hasRule(d) ? d.targeting : null;
  for (let all; (all = argumentsOf(rest, "if"));) {
    if (all.length === 2 && all[0] === true) return { steps, rest: all[1] };
    for (let i = 0; i + 1 < all.length; i += 2) steps.push({ when: all[i], then: all[i + 1] });
    rest = all.length % 2 ? all[all.length - 1] : null;
  }
  return { steps, rest };
};

/**
 * Returns the definition with its targeting replaced by the plan.
 * @type {(d: any, plan: Plan) => any}
 */
export const withPlan = (d, { steps, rest }) => {
  const next = { ...d },
    split = splitOf(rest);
  for (const name of ["targeting", "percentage", "target_users"]) delete next[name];
  const users = steps.length === 1 && steps[0].then === "on" && peopleOf(steps[0].when);
  const share =
    rest === null ||
    (split &&
      !split.by.length &&
      same(
        split.parts.map((x) => x[0]),
        ["on", defaultOf(d)],
      ));
  // Converting a percentage to buckets and back can round it up.
  const kept = same(rest, planOf(d).rest) ? d.percentage : undefined;
  if (isShort(d) && share && (users || !steps.length))
    return {
      ...next,
      percentage: kept ?? (split ? percentOf(split, "on") : 0),
      ...(users && { target_users: users }),
    };
  if (isShort(d)) Object.assign(next, { variants: variantsOf(d), defaultVariant: defaultOf(d) });
  if (steps.length)
    next.targeting = {
      if: [...steps.flatMap((x) => [x.when, x.then]), ...(rest === null ? [] : [rest])],
    };
  else if (rest !== null) next.targeting = typeof rest === "object" ? rest : { if: [true, rest] };
  return next;
};

/**
 * Returns the definition with other variants. A bare flag is written out first, because "enabled"
 * implies no rule in a flag that has variants. A new variant "off" does not become the default.
 * @type {(d: any, variants: Record<string, any>) => any}
 */
export const withVariants = (d, variants) => ({
  ...(isBare(d) ? withPlan(d, planOf(d)) : d),
  variants,
  ...(isShort(d) && { defaultVariant: defaultOf(d) }),
});

/**
 * Returns the definition with another default variant. "percentage" splits users between "on" and
 * the default, so that split is written out to keep each user's variant.
 * @type {(d: any, defaultVariant: string | null) => any}
 */
export const withDefault = (d, defaultVariant) => {
  const next = { ...d, defaultVariant },
    plan = planOf(d);
  return isShort(d) && splitOf(plan.rest) && defaultOf(d) !== "on" ? withPlan(next, plan) : next;
};

/**
 * Converts a condition to groups of rows, or null. Groups are joined by "and", their rows by "or".
 * @type {(when: any) => Row[][] | null}
 */
export const groupsOf = (when) => {
  /** @type {(rule: any, joiner: string) => any[]} */
  const partsOf = (rule, joiner) => (!rowOf(rule) && argumentsOf(rule, joiner)) || [rule];
  const groups = partsOf(when, "and").map((x) => partsOf(x, "or").map(rowOf));
  return groups.length && groups.every((x) => x.length && x.every(Boolean))
    ? /** @type {Row[][]} */ (groups)
    : null;
};
/** @type {(groups: Row[][]) => any} */
export const conditionOf = (groups) => {
  const all = groups.map((rows) =>
    rows.length === 1 ? ruleOf(rows[0]) : { or: rows.map(ruleOf) },
  );
  return all.length === 1 ? all[0] : { and: all };
};

/** @type {(when: any) => string} */
export const describeCondition = (when) => {
  const groups = groupsOf(when);
  if (peopleOf(when)) return "the listed people";
  if (!groups) return "the JSON condition";
  return groups
    .map((rows) => {
      const text = rows
        .map((x) =>
          [
            x.attribute,
            x.operator.replace(/^(number|version) (.*)/, "$2 $1"),
            OPERATORS[x.operator][0] === "none" ? "" : [x.value].flat().join(", "),
          ]
            .join(" ")
            .trim(),
        )
        .join(" or ");
      return rows.length > 1 && groups.length > 1 ? `(${text})` : text;
    })
    .join(" and ");
};

/**
 * Describes the result for users whom no step matches.
 * @type {(d: any) => string}
 */
const describeRest = (d) => {
  const rest = planOf(d).rest ?? defaultOf(d),
    split = splitOf(rest),
    variants = variantsOf(d);
  const on = Object.keys(variants).filter((x) => variants[x] === true);
  if (isIgnored(d, rest)) return "Invalid split";
  if (split && on.length) return `${percentOf(split, ...on)}%`;
  if (split) return plural(new Set(split.parts.map(([name]) => name)).size, "variant");
  if (typeof rest !== "string") return rest === null ? "No value" : "Custom rule";
  return !on.length ? rest : variants[rest] ? "Everyone" : "Nobody";
};

/**
 * Returns the variant that every user gets: null if that is none, undefined if it may differ
 * between users or cannot be known.
 * @type {(d: any, find: Finder, depth: number) => string | null | undefined}
 */
const fixedVariantOf = (d, find, depth) => {
  if (!isFlag(d)) return undefined;
  if (d.state === "DISABLED") return null;
  const { from, until } = d.schedule || {};
  const outside = Date.parse(from) > Date.now() || Date.parse(until) <= Date.now();
  if (!isOn(d) || outside || blockerOf(d, find, depth)) return defaultOf(d);
  const { steps, rest } = planOf(d),
    split = splitOf(rest);
  const results = new Set([
    ...steps.map((x) => x.then ?? defaultOf(d)),
    ...(split ? split.parts.filter((x) => x[1]).map((x) => x[0]) : [rest ?? defaultOf(d)]),
    // A split in a rule gives the default variant to callers without a user ID.
    ...(d.prerequisites?.length || (split && !isShort(d)) ? [defaultOf(d)] : []),
  ]);
  const [only] = results;
  return results.size === 1 && (only === null || typeof only === "string") ? only : undefined;
};
/**
 * Returns the name of a prerequisite that no user meets, so that all get the default variant.
 * @type {(d: any, find: Finder, depth?: number) => string | undefined}
 */
const blockerOf = (d, find, depth = 0) => {
  const needs = depth < CHAIN_MAX && Array.isArray(d.prerequisites) ? d.prerequisites : [];
  return needs.filter(isFlag).find((/** @type {any} */ need) => {
    const other = find(need.flag),
      variant = other === null ? null : fixedVariantOf(other, find, depth + 1);
    return variant !== undefined && variant !== need.variant;
  })?.flag;
};
/**
 * Returns the blocker of a flag that is switched on, among the flags of a store. A flag that the
 * user may not read, or that is not loaded, is not assumed to be missing.
 * @type {(d: any, store: any, environment: string) => string | undefined}
 */
export const blockerIn = (d, store, environment) => {
  if (!isOn(d) || !d.prerequisites) return undefined;
  /** @type {any[]} */
  const sources = store.follow([environment]);
  const complete = sources.every((x) => !x.loading && !x.more && !x.error && !x.prefixes);
  let steps = STEPS_MAX;
  /** @type {(name: string) => null | undefined} */
  const absent = (name) => (complete && store.covers(name) ? null : undefined);
  return blockerOf(d, (name) =>
    steps-- > 0 ? (store.at(name, environment)?.value ?? absent(name)) : undefined,
  );
};

/**
 * Lists the differences between two definitions.
 * @type {(before: any, after: any) => string[]}
 */
export const describeChange = (before, after) => {
  if (!isFlag(before) || !isFlag(after)) return ["replaced"];
  const [a, b] = [before, after].map(withSavedDefault);
  const [x, y] = [a, b].map(planOf),
    added = y.steps.length - x.steps.length;
  const said = [
    switchOf(a) !== switchOf(b) &&
      { on: "switched on", killed: "switched off", disabled: "disabled" }[switchOf(b)],
    describeRest(a) !== describeRest(b)
      ? `${describeRest(a)} → ${describeRest(b)}`
      : !same(x.rest, y.rest) && "split changed",
    added
      ? `${plural(Math.abs(added), "step")} ${added > 0 ? "added" : "removed"}`
      : !same(x.steps, y.steps) && "rules changed",
    !same(variantsOf(a), variantsOf(b)) && "variants changed",
    defaultOf(a) !== defaultOf(b) && "default changed",
    ...["schedule", "prerequisites", "bucketing", "metadata", "description"].map(
      (name) => !same(a[name], b[name]) && `${name} changed`,
    ),
  ];
  return said.filter(Boolean).map(String);
};

/**
 * Renders the whole flag as lines of text, for use in diffs.
 * @type {(d: any) => string}
 */
export const flagInWords = (d) => {
  const { steps, rest } = planOf(d),
    json = JSON.stringify;
  /** @type {(result: any) => string} */
  const gets = (result) => {
    if (isIgnored(d, result)) return IGNORED_SPLIT;
    const split = splitOf(result);
    if (!split)
      return typeof result === "string"
        ? result
        : result === null
          ? (defaultOf(d) ?? "no variant")
          : json(result);
    return [
      ...split.parts.map(([name, weight]) => `${shareOf(split, weight)}% ${name}`),
      ...split.by.map((x) => `by ${json(x)}`),
    ].join(", ");
  };
  /** @type {(when: any) => string} */
  const who = (when) => {
    const users = peopleOf(when);
    return users
      ? `People ${users.join(", ")}`
      : `If ${groupsOf(when) ? describeCondition(when) : json(when)}`;
  };
  return [
    { on: "Switched on", killed: "Switched off", disabled: "Disabled: fallback in code" }[
      switchOf(d)
    ],
    `Variants: ${Object.entries(variantsOf(d))
      .map(([name, value]) => `${name} ${json(value)}`)
      .join(", ")}`,
    `Default: ${gets(null)}`,
    ...Object.entries(d.schedule || {}).map(([edge, time]) => `Only ${edge} ${clock(time)}`),
    ...[d.prerequisites]
      .flat()
      .filter(Boolean)
      .map((x) => `Only while ${x.flag} gives ${x.variant}`),
    ...steps.map((x) => `${who(x.when)}: ${gets(x.then)}`),
    `All others: ${gets(rest)}`,
    ...["bucketing", "metadata", "description"]
      .filter((x) => x in d)
      .map((x) => `${x}: ${json(d[x])}`),
  ].join("\n");
};
