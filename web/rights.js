// What this user may do, as far as their roles tell: what they may not is not offered. The server
// has the last word on each request.
import { who } from "./http.js";

const textOf = (key) => (typeof key === "string" ? key : "\uffff"); // bytes that are no text

// Where a permission begins and ends, as texts; no end: everything from there on.
function rangeOf(p) {
  if (p.prefix === undefined)
    return p.range_end === undefined
      ? [textOf(p.key), `${textOf(p.key)}\0`]
      : [textOf(p.key), p.range_end === "\0" ? undefined : textOf(p.range_end)];
  const from = textOf(p.prefix).replace(/^\0/, "");
  return [from, from ? `${from}\uffff` : undefined];
}
const all = () => !who().authentication || who().admin || !who().user;
const ranges = (right) =>
  who()
    .roles.flatMap((r) => r.permissions)
    .filter((p) => p.right === right || p.right === "readwrite")
    .map(rangeOf);

// right: "read" or "write".
export const may = (right, key) =>
  all() || ranges(right).some(([from, to]) => from <= key && (to === undefined || key < to));

// Whether there is any key below the prefix for which that holds.
export const mayBelow = (right, prefix) =>
  all() ||
  ranges(right).some(([from, to]) => from < `${prefix}\uffff` && (to === undefined || prefix < to));

// Whether that holds for every key below the prefix.
export const mayAllBelow = (right, prefix) =>
  all() ||
  ranges(right).some(
    ([from, to]) => from <= prefix && (to === undefined || `${prefix}\uffff` <= to),
  );

export const mayAll = all;

/** Whether that holds for any key outside those that confman keeps for itself. */
export const mayPlainKeys = (right) =>
  all() ||
  ranges(right).some(([from, to]) => from < "confman/" || to === undefined || to > "confman0");

// The verbs of an environment (docs/operate/login.md), and which others lend each.
const LENT = {
  put: [["put"]],
  delete: [["delete"]],
  propose: [["propose"], ["put"], ["delete"], ["approve"], ["publish"]],
  approve: [["approve"]],
  publish: [["publish"], ["put", "delete"]],
};
const lent = (test, root, verb, environment, key) =>
  test("write", `${root}${environment}/${key}`) ||
  (verb === "propose" && may("write", "confman/draft")) ||
  LENT[verb].some((verbs) =>
    verbs.every((v) => test("write", `confman/${v}/${environment}/${key}`)),
  );
const CONFIGS = "confman/config/",
  FLAGS = "confman/flag/";
export const canConfig = (verb, environment, key) => lent(may, CONFIGS, verb, environment, key);
export const canFlag = (verb, environment, name) => lent(may, FLAGS, verb, environment, name);
// Whether there is any config, or flag, in the environment for which that holds.
export const canConfigs = (verb, environment, prefix = "") =>
  lent(mayBelow, CONFIGS, verb, environment, prefix);
export const canFlags = (verb, environment, prefix = "") =>
  lent(mayBelow, FLAGS, verb, environment, prefix);

export const secretKey = (namespace, path) => `confman/secret/${namespace}/${path}`;

/**
 * Whoever may propose a project's configs may propose its secrets. `key` is NAMESPACE/PATH.
 * @type {(verb: string, environment: string, key: string) => boolean}
 */
const canSecret = (verb, environment, key) =>
  may("write", `confman/secret/${key}`) ||
  (verb === "propose" && canConfig(verb, environment, key));

/** The same for an item of a change. */
export const can = (verb, { kind, environment, key }) =>
  kind === "flagset"
    ? may("write", `confman/flagset/${environment}`)
    : kind === "environment"
      ? may("write", `confman/env/${key}`)
      : kind === "segment"
        ? canFlag(verb, environment, `${key}/segment`)
        : ({ flag: canFlag, secret: canSecret }[kind] ?? canConfig)(verb, environment, key);

// Every project's roles read "application/" and "NAME.", but a team's configs are below "NAME/".
const isMinor = (prefix) => prefix === "application/" || prefix.endsWith(".");

/**
 * The prefixes that this user's grants allow to read in an environment. None includes another, and
 * the first suits a view that can show only one.
 */
export function grantedPrefixes(environment) {
  const all = who()
    .roles.flatMap((r) => r.grants)
    .filter((g) => g.environment === environment)
    .filter((g) => may("read", `${CONFIGS}${environment}/${g.prefix}`))
    .map((g) => g.prefix);
  return [...new Set(all)]
    .filter((x) => !all.some((wider) => wider !== x && x.startsWith(wider)))
    .sort((a, b) => isMinor(a) - isMinor(b));
}
