// What belongs to a project. A view whose URL has the parameter "project" shows only that.
import { plural } from "./dom.js";
import { peek, who } from "./http.js";
import { mayAll, mayBelow, secretKey } from "./rights.js";

/**
 * The response of /v1/projects/NAME. The list of projects has no members and keys.
 * @typedef {{name: string, environments: string[], review: string[], reviewed: string[],
 *   approvals: number, services: string[], service_environment: string,
 *   service_namespaces: Record<string, string>, version: number, role?: string,
 *   git_review?: string[], git_key?: string, emergencies?: string,
 *   unreviewed_emergencies?: number[],
 *   members?: Member[], keys?: Key[]}} Project
 * @typedef {{user: string, role: string, environment?: string, disabled?: boolean}} Member
 * @typedef {{name: string, role: string, environment?: string, origins?: string[],
 *   issuer?: string, subject?: string, expires_at_ms?: number}} Key
 */

/** @type {(name: string) => string} */
export const projectPath = (name) => `/v1/projects/${encodeURIComponent(name)}`;

/**
 * Returns the user's projects, or null if they cannot be read.
 * @returns {Promise<Project[] | null>}
 */
export const readProjects = async () => (await peek("/v1/projects"))?.projects ?? null;

/**
 * Whether the user has one of these roles, or any, in this project, or in any.
 * @type {(project?: string, roles?: RegExp) => boolean}
 */
export const isInProject = (project, roles = /@/) =>
  who().roles.some((r) => r.project && (!project || r.project === project) && roles.test(r.name));

/** @type {(project: Project) => boolean} */
export const mayManage = (project) => mayAll() || project.role === "owner";

/**
 * Whether the user can ask who has access to what this project owns, or else any project.
 * @type {(project?: string) => boolean}
 */
export const mayAskWhoCan = (project) => mayAll() || isInProject(project, /^(owner|approver)@/);

/** @type {(project: Project, right: string) => string[]} */
export const secretEnvironments = (project, right) =>
  project.environments.filter((x) => mayBelow(right, secretKey(project.name, `${x}/`)));

/**
 * The prefixes of a project's configs or flags. Short names are relative to the first.
 * @type {(project: Project | null, kind: string) => string[]}
 */
export const prefixesOf = (project, kind) =>
  project ? (kind === "flag" ? ["."] : ["/", "."]).map((x) => project.name + x) : [""];

/** @type {(project: Project | null, kind: string, key: string) => string} */
export const shortName = (project, kind, key) => {
  const [prefix] = prefixesOf(project, kind);
  return key.startsWith(prefix) ? key.slice(prefix.length) : key;
};

/** @type {(project: Project | null, kind: string, name: string) => string} */
export const fullName = (project, kind, name) =>
  prefixesOf(project, kind)[0] + shortName(project, kind, name);

/** @type {(project: Project | null, environment: string) => string} */
export const labelOf = (project, environment) =>
  project?.reviewed.includes(environment) ? `${environment} (reviewed)` : environment;

/** @type {(project: Project | null, names: string[]) => import("./parts.js").Choice[]} */
export const labelled = (project, names) => names.map((x) => [x, labelOf(project, x)]);

/** @type {(view: import("./view.js").View, title: string) => string} */
export const titleIn = (view, title) => (view.project ? `${title} of ${view.project.name}` : title);

/**
 * Says how changes in these environments are reviewed, in up to two clauses.
 * @param {Project} project @param {string[]} reviewed
 */
export function reviewRules({ approvals, git_review: git = [], git_key: key }, reviewed) {
  const others = reviewed.filter((x) => !git.includes(x) && !(git.length && x === "default"));
  return [
    others.length > 0 && `Changes in ${others.join(", ")} need ${plural(approvals, "approval")}`,
    git.length > 0 && `Only the key ${key} writes ${git.join(", ")}, from Git`,
  ].filter(Boolean);
}
