// Converts one row of the form, such as "age number < 18", to JSONLogic and back. The conditions
// are those of `confman flag set --rule`; src/core/flagset/simple_rule.c explains their guards.
// They are built here too, because a row is shown only if it gives exactly the stored condition.
import { same } from "./value.js";

/**
 * @typedef {{attribute: string, operator: string, value: any, textOnly?: boolean}} Row
 *   textOnly: "42" does not stand for the number too, nor "true" for the boolean
 */

const OFFSET_MINUTES = [
  -720, -660, -600, -570, -540, -480, -420, -360, -300, -240, -210, -180, -150, -120, -60, 60, 120,
  180, 210, 240, 270, 300, 330, 345, 360, 390, 420, 480, 525, 540, 570, 600, 630, 660, 720, 765,
  780, 825, 840,
];
const DIGITS = [..."0123456789"];

/** @type {(text: string) => boolean} */
const isInteger = (text) => Number.isSafeInteger(Number(text)) && String(Number(text)) === text;
/**
 * Lists a value in each form in which an application may send it.
 * @type {(text: string) => any[]}
 */
const formsOf = (text) =>
  isInteger(text) || /^(true|false)$/.test(text) ? [text, JSON.parse(text)] : [text];
/** @type {(users: string[]) => any[]} */
export const userList = (users) => users.flatMap((x) => (isInteger(x) ? formsOf(x) : [x]));
/** @type {(a: any) => any} */
const isText = (a) => ({ starts_with: [a, ""] });

/** @type {(a: any, forms: any[]) => any} */
const equals = (a, forms) =>
  forms.length === 1 && !/^(?![eE])[ +\-.\deE]*$/.test(forms[0])
    ? { "==": [a, forms[0]] }
    : { in: [a, forms] };
/** @type {(a: any, forms: any[]) => any} */
const differs = (a, forms) => {
  if (forms.length === 2 && typeof forms[1] === "boolean")
    return { in: [a, formsOf(String(!forms[1]))] };
  const number = [{ "<": [a, 0] }, { "<": [0, a, 1] }, { ">": [a, 1] }, { in: [a, [0, 1]] }];
  const guard = forms.some((x) => typeof x === "number")
    ? { or: [isText(a), ...number] }
    : isText(a);
  return { and: [guard, { "!": { in: [a, forms] } }] };
};

/** @type {(a: any, forms: any[]) => any} */
const contains = (a, [text, other]) =>
  other === undefined
    ? { in: [text, a] }
    : { and: [{ or: [{ in: [other, { merge: [a] }] }, { in: [text, a] }] }] };

/** @type {(a: any, sign: string, n: number) => any} */
const compareNumbers = (a, sign, n) => {
  /** @type {(x: number) => boolean} */
  const holds = (x) =>
    x === n ? /^[<>]?=$/.test(sign) : sign === "!=" || sign[0] === (x < n ? "<" : ">");
  const guards = [0, 1]
    .filter((x) => holds(x) || (!x && n > 0 && n % 1))
    .map((x) => ({ or: [{ "<": [a, x] }, { ">": [a, x] }, { in: [String(x), { cat: [a] }] }] }));
  const test =
    sign === "!="
      ? { or: [{ "<": [a, n] }, { ">": [a, n] }] }
      : { [sign === "=" ? "==" : sign]: [a, n] };
  return guards.length ? { and: [...guards, test] } : test;
};

/** @type {(a: any, sign: string, version: string) => any} */
const compareVersions = (a, sign, version) => ({
  sem_ver: [a, sign, version.replace(/^\d+$/, "$&.0").replace(/^\d+\.\d+$/, "$&.0")],
});

/** @type {(tests: any[]) => any} */
const any = (tests) => ({ if: tests.flatMap((x) => [true, x]).slice(1) });
/** @type {(a: any, sign: string, time: string) => any} */
const compareTimes = (a, sign, time) => {
  /** @type {(minutes: number) => string} */
  const text = (minutes) =>
    new Date(Date.parse(time) + minutes * 60000).toJSON()?.replace(/((T00:00)?:00)?\.000Z$/, "") ??
    "";
  /** @type {(parts: string[]) => any} */
  const has = (parts) => any(parts.map((x) => ({ in: [x, a] })));
  /** @type {(endings: string[], t: string) => any[]} */
  const bound = (endings, t) => [
    any(endings.map((x) => ({ ends_with: [a, x] }))),
    t[10] ? { if: [{ starts_with: [a, t.slice(0, 10) + " "] }, t.replace("T", " "), t] } : t,
  ];
  const [utc, unmet, timed] = [text(0), sign === "<" ? "" : ":", { in: [":", a] }];
  const minute = utc.slice(0, 16) + "Z";
  const short = DIGITS.map((x) => ` ${x}:`);
  const bounds = [
    utc[18] ? [{ in: [a, [minute, minute.replace("T", " ")]] }, ":"] : [],
    bound(["Z", "+00:00", "-00:00", "+0000", "+00"], utc),
    ...OFFSET_MINUTES.map((x) => {
      const s = (x < 0 ? "-" : "+") + new Date(Math.abs(x) * 60000).toJSON().slice(11, 16);
      return bound([s, s.replace(":", ""), ...(x % 60 ? [] : [s.slice(0, 3)])], text(x));
    }),
    [has(["+", ...DIGITS.map((x) => `-0${x}:`), "-10:", "-11:", "-12:", ...short]), unmet],
    bound(DIGITS, utc),
  ].flat();
  const guards = [isText(a), { ">": [a, "0"] }, { "<": [a, ":"] }, has(["-0", "-1"])];
  const test = { [sign]: [a, { if: [timed, { if: [...bounds, unmet] }, utc] }] };
  return { and: [...guards, { "===": [timed, has(["T", " "])] }, test] };
};

/**
 * For each operator: the type of its value, and a function that builds its rule from an attribute,
 * a value, and the value's forms.
 * @type {Record<string, [string, (a: any, v: any, forms: any[]) => any]>}
 */
export const OPERATORS = {
  is: ["string", (a, _, forms) => equals(a, forms)],
  "is not": ["string", (a, _, forms) => differs(a, forms)],
  "is one of": ["list", (a, _, forms) => ({ in: [a, forms] })],
  "is none of": ["list", (a, _, forms) => differs(a, forms)],
  contains: ["string", (a, _, forms) => contains(a, forms)],
  "starts with": ["string", (a, v) => ({ starts_with: [a, v] })],
  "ends with": ["string", (a, v) => ({ ends_with: [a, v] })],
  "date before": ["date", (a, v) => compareTimes(a, "<", v)],
  "date from": ["date", (a, v) => compareTimes(a, ">=", v)],
  "is true": ["none", (a) => equals(a, formsOf("true"))],
  "is false": ["none", (a) => equals(a, formsOf("false"))],
  "in segment": ["segment", (_, v) => ({ $ref: v })],
  "not in segment": ["segment", (_, v) => ({ "!": { $ref: v } })],
};
const SIGNS = { "=": "=", "≠": "!=", "≥": ">=", ">": ">", "≤": "<=", "<": "<" };
for (const [shown, sign] of Object.entries(SIGNS))
  OPERATORS[`number ${shown}`] = ["number", (a, v) => compareNumbers(a, sign, v)];
for (const [shown, sign] of Object.entries(SIGNS))
  OPERATORS[`version ${shown}`] = ["string", (a, v) => compareVersions(a, sign, v)];

/** @type {(row: Row) => any} */
export const ruleOf = ({ attribute, operator, value, textOnly }) => {
  const forms = [value].flat().flatMap((x) => (textOnly ? [x] : formsOf(x)));
  return OPERATORS[operator][1]({ var: attribute }, value, forms);
};

/** @type {(type: string, v: any) => boolean} */
const fits = (type, v) =>
  type === "list"
    ? Array.isArray(v)
    : type === "none" || typeof v === (type === "number" ? type : "string");

/**
 * Returns what may be the value of a row, given one operand of its comparison.
 * @type {(x: any) => any[]}
 */
const valuesIn = (x) => {
  if (Array.isArray(x?.if)) return [String(x.if.at(-1)).replace(/T.*/, "$&Z")];
  if (!Array.isArray(x)) return [x];
  const texts = x.filter((y) => typeof y === "string");
  return texts.length === 1 ? [texts[0], texts] : [texts];
};

/**
 * Converts a rule to a row. Returns null unless the row converts back to exactly the same rule.
 * @type {(rule: any) => Row | null}
 */
export const rowOf = (rule) => {
  const last = (Array.isArray(rule?.and) && rule.and.at(-1)) || rule;
  /** @type {any[]} */
  const operands = Object.values(last?.["!"] || last?.or?.[1] || last || {})
    .slice(0, 1)
    .flat()
    .slice(0, 3);
  const attribute = operands.map((x) => x?.var).find((x) => typeof x === "string") || "";
  const values = operands.flatMap(valuesIn);
  for (const textOnly of [false, true])
    for (const operator of new Set(["is true", "is false", ...Object.keys(OPERATORS)]))
      for (const value of values.filter((x) => fits(OPERATORS[operator][0], x))) {
        const row = { attribute, operator, value, textOnly };
        if (same(ruleOf(row), rule)) return row;
      }
  return null;
};
