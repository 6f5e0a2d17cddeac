// Describes the environments, guards and dependents that a change reaches. The server lists them in
// dry runs, drafts and refusals.
import { plural } from "./dom.js";
import { verdict } from "./parts.js";
import { shortEnvironment } from "./scope.js";

/**
 * @typedef {{name?: string, other_project?: boolean, approvals: number, rollout: boolean}} Guard
 * @typedef {{environment: string, value: unknown}} Source
 * @typedef {{kind: string, key: string, from?: Source, to?: Source}} Inherited
 * @typedef {object} Reached
 * @property {string} environment
 * @property {Guard[]} guards a guard has no name if the user may not read what it covers
 * @property {Guard[]} [waived_guards] guards that the change bypasses as a kill switch
 * @property {{kind: string, key: string}[]} dependents
 * @property {boolean} [more_dependents]
 * @property {string[]} [shared_with] the other projects that read what changes
 * @property {Inherited[]} [inherited] guarded values that a deletion or a new parent replaces
 * @property {boolean} [more_inherited]
 * @typedef {{reaches?: Reached[], reaches_truncated?: boolean,
 *   shared_secrets?: {name: string, environment: string, with: string}[]}} Reach
 */

/** @param {string} [name] */
function nameGuard(name) {
  if (name?.startsWith("project:")) return `the review of project ${name.slice("project:".length)}`;
  if (name === undefined) return "a guard";
  return name ? `the guard “${name}”` : "the guard of all keys";
}

/** @param {Guard} guard */
function describeGuard({ name, other_project, approvals, rollout }) {
  const subject = other_project ? "the review of another project" : nameGuard(name);
  const demands = [approvals && plural(approvals, "approval"), rollout && "a rollout"];
  return demands.some(Boolean)
    ? `${subject} requires ${demands.filter(Boolean).join(" and ")}`
    : `${subject} applies`;
}

/** @param {Reached} reached */
const describeDependents = ({ dependents, more_dependents }) =>
  `it also changes ${dependents.map((x) => `${x.kind} ${x.key}`).join(", ")}` +
  (more_dependents ? ", and more" : "");

/** @param {Source} [source] */
const describeSource = (source) =>
  source
    ? `${JSON.stringify(source.value)} (from ${shortEnvironment(source.environment)})`
    : "no value";

/** @param {Inherited} inherited */
const describeInherited = ({ kind, key, from, to }) =>
  `${kind} ${key} will have ${describeSource(to)} instead of ${describeSource(from)}`;

/**
 * Returns one sentence for each guard, inherited value and set of dependents.
 * @param {Reach | null | undefined} reach
 * @param {string[]} [written] the environments that the change itself names
 * @returns {string[]}
 */
export function reachSentences(reach, written = []) {
  const all = [...(reach?.reaches || [])];
  all.sort((a, b) => a.environment.localeCompare(b.environment));
  const others = all.map((x) => x.environment).filter((x) => !written.includes(x));
  /** @type {Map<string, Set<string>>} */
  const places = new Map();
  for (const x of all) {
    const texts = x.guards.map(describeGuard);
    for (const { name } of x.waived_guards || [])
      texts.push(`${nameGuard(name)} lets users with write permission switch a flag off at once`);
    if (x.dependents.length) texts.push(describeDependents(x));
    if (x.shared_with) texts.push(`it is shared with ${x.shared_with.join(", ")}`);
    texts.push(...(x.inherited || []).map(describeInherited));
    if (x.more_inherited)
      texts.push("some inherited values are not shown: you cannot read them, or they are too many");
    for (const text of texts) places.set(text, (places.get(text) || new Set()).add(x.environment));
  }
  return [
    others.length ? `It ${written.length ? "also " : ""}applies to ${others.join(", ")}.` : "",
    ...[...places].map(([text, names]) => `In ${[...names].join(", ")}, ${text}.`),
    ...(reach?.shared_secrets || []).map(
      (x) => `In ${x.environment}, the secret ${x.name} is shared with ${x.with}.`,
    ),
    reach?.reaches_truncated ? "The change is too large to list everything that it affects." : "",
  ].filter(Boolean);
}

/**
 * The same, as items for a list with the class "verdicts".
 * @type {(reach: Reach | null | undefined, written?: string[]) => HTMLElement[]}
 */
export const reachVerdicts = (reach, written) =>
  reachSentences(reach, written).map((text) => verdict("warn", text));

/** @type {(reach: Reach, environment: string) => boolean} */
export const affectsOthers = ({ reaches = [], reaches_truncated = false }, environment) =>
  reaches_truncated ||
  reaches.some((x) => x.environment !== environment || x.dependents.length || x.shared_with);

/**
 * The environments in which a reached guard makes this demand.
 * @type {(reach: Reach, demand: "approvals" | "rollout") => string[]}
 */
export const demanding = ({ reaches = [] }, demand) =>
  reaches.filter((x) => x.guards.some((g) => g[demand])).map((x) => x.environment);
