// What belongs to a project. A view whose URL has the parameter "project" shows only that.
import { plural } from "./dom.js";
import { peek, selectedProject, who } from "./http.js";
import { mayAll, mayBelow, secretKey } from "./rights.js";

/**
 * The response of /v1/projects/NAME. The list of projects has no members and keys.
 * @typedef {{name: string, environments: string[], review: string[], reviewed: string[],
 *   approvals: number, services: string[], service_environment: string,
 *   service_namespaces: Record<string, string>, version: number, role?: string,
 *   git_review?: string[], git_key?: string, emergencies?: string,
 *   unreviewed_emergencies?: number[],
 *   members?: Member[], keys?: Key[], own?: OwnEnvironment[]}} Project
 * @typedef {{name: string, full_name: string, parent: string, reviewed: boolean, personal: boolean,
 *   created_by?: string, expires?: string}} OwnEnvironment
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
 * Returns the environments that the project has added for itself, with the full names of their
 * parents, or null if they cannot be read.
 * @param {string} name
 * @returns {Promise<OwnEnvironment[] | null>}
 */
export async function readOwnEnvironments(name) {
  /** @type {(OwnEnvironment & {own: boolean})[] | undefined} */
  const all = (await peek(`${projectPath(name)}/environments`))?.environments;
  if (!all) return null;
  const fullName = (/** @type {string} */ x) => all.find((e) => e.name === x)?.full_name ?? x;
  return all.filter((x) => x.own).map((x) => ({ ...x, parent: fullName(x.parent) }));
}

/**
 * The names of the project's folders of secrets.
 * @type {(project: Project) => string[]}
 */
export const secretFolders = (project) => [
  ...project.environments,
  ...(project.own ?? []).map((x) => x.name),
];

/**
 * Whether the user has one of these roles, or any, in this project, or in any.
 * @type {(project?: string, roles?: RegExp) => boolean}
 */
export const isInProject = (project, roles = /@/) =>
  who().roles.some((r) => r.project && (!project || r.project === project) && roles.test(r.name));

/** @type {(project: Project) => boolean} */
export const mayManage = (project) => mayAll() || project.role === "owner";

const NAMES_MAX = 3;
/**
 * Says whom to ask, as in "an owner (ann, bob)". An owner can do what an approver can.
 * @type {(project: Project | null, role: "approver" | "owner") => string}
 */
export function helpers(project, role) {
  const names = (project?.members ?? [])
    .filter((x) => [role, "owner"].includes(x.role) && !x.disabled && x.user !== who().user)
    .map((x) => x.user.replace(/^group:[^:]+:/, "the group "));
  const more = names.length > NAMES_MAX ? ", …" : "";
  return `an ${role}${names.length ? ` (${names.slice(0, NAMES_MAX).join(", ")}${more})` : ""}`;
}

/**
 * Whether the user can ask who has access to what this project owns, or else any project.
 * @type {(project?: string) => boolean}
 */
export const mayAskWhoCan = (project) =>
  mayAll() || isInProject(project, /^(owner|approver|auditor)@/);

/** @type {(project: Project) => boolean} */
export const mayAudit = (project) => mayManage(project) || isInProject(project.name, /^auditor@/);

/** @type {(project: Project, right: string) => string[]} */
export const secretEnvironments = (project, right) =>
  secretFolders(project).filter((x) => mayBelow(right, secretKey(project.name, `${x}/`)));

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
export function labelOf(project, environment) {
  const own = project?.own?.find((x) => x.full_name === environment),
    name = own?.name ?? environment;
  return own?.reviewed || project?.reviewed.includes(environment) ? `${name} (reviewed)` : name;
}

/**
 * Inside a project, its own environments go by their short names.
 * @type {(environment: string) => string}
 */
export const shortEnvironment = (environment) =>
  selectedProject()?.own?.find((x) => x.full_name === environment)?.name ?? environment;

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
