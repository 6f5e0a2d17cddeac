// The table of views, in the order of the side bar.
import { probe } from "./http.js";
import { mayAll, mayBelow, mayPlainKeys } from "./rights.js";
import { isInProject } from "./scope.js";
import { projects } from "./projects.js";
import { project } from "./project.js";
import { overview } from "./overview.js";
import { timeline } from "./timeline.js";
import { searchView } from "./search.js";
import { configs } from "./configs.js";
import { flags } from "./flags.js";
import { flag } from "./flag.js";
import { secrets } from "./secrets.js";
import { certificates, hasCas } from "./certificates.js";
import { leases } from "./leases.js";
import { vault } from "./vault.js";
import { drafts, draftsWaiting } from "./drafts.js";
import { rollouts, rolloutProblems } from "./rollouts.js";
import { services, explainServices } from "./services.js";
import { regions } from "./regions.js";
import { mesh, meshProblems, isMeshUsed } from "./mesh.js";
import { deliveries } from "./deliveries.js";
import { sinks, maySeeSinks } from "./sinks.js";
import { notifications } from "./notifications.js";
import { keys } from "./keys.js";
import { rules } from "./rules.js";
import { quotas } from "./quotas.js";
import { settings } from "./settings.js";
import { audit } from "./audit.js";
import { access } from "./access.js";

/**
 * @typedef {object} Entry
 * @property {string} title
 * @property {(view: import("./view.js").View) => any} open
 * @property {string} [group] the heading under which the view appears in the side bar
 * @property {string} [letter] pressing g and then this letter opens the view
 * @property {string} [under] the parent view, if this view has no link of its own
 * @property {boolean} [narrows] the URL parameter "project" narrows the view to that project
 * @property {() => boolean} [may] the link is under "More views" if this returns false
 * @property {() => Promise<boolean>} [used] the same, for a feature that may not be in use
 * @property {() => Promise<import("./health.js").Problem[]>} [problems] shown in the overview
 * @property {(report: any) => Promise<Map<string, any>>} [explain] more about the server's findings
 * @property {() => Promise<number>} [waiting] the count to show beside the link
 */

/**
 * Each key is also the view's name in the URL and the name of its icon.
 * @type {Record<string, Entry>}
 */
export const VIEWS = {
  projects: {
    title: "Projects",
    letter: "p",
    open: projects,
    may: () => mayAll() || isInProject(),
  },
  project: { title: "Project", under: "projects", open: project, narrows: true },
  overview: { title: "Overview", letter: "o", open: overview },
  search: { title: "Search", letter: "/", open: searchView },
  timeline: { title: "Timeline", letter: "t", open: timeline, narrows: true },
  configs: { title: "Configs", group: "Configure", letter: "c", open: configs, narrows: true },
  flags: { title: "Flags", group: "Configure", letter: "f", open: flags, narrows: true },
  flag: { title: "Flag", under: "flags", open: flag, narrows: true },
  secrets: {
    title: "Secrets",
    group: "Configure",
    letter: "x",
    open: secrets,
    narrows: true,
    may: () => mayBelow("read", "confman/secret/"),
  },
  vault: { title: "Vault policies and mounts", under: "secrets", open: vault },
  leases: { title: "Database leases", under: "secrets", open: leases },
  drafts: {
    title: "Drafts",
    group: "Configure",
    letter: "d",
    open: drafts,
    narrows: true,
    waiting: draftsWaiting,
  },
  rollouts: {
    title: "Rollouts",
    group: "Configure",
    letter: "r",
    open: rollouts,
    problems: rolloutProblems,
  },
  services: {
    title: "Services",
    group: "Operate",
    letter: "s",
    open: services,
    narrows: true,
    explain: explainServices,
  },
  certificates: {
    title: "Certificates",
    group: "Operate",
    open: certificates,
    narrows: true,
    used: hasCas,
  },
  regions: {
    title: "Regions",
    group: "Operate",
    letter: "e",
    open: regions,
    used: async () => Boolean((await probe("/v1/regions"))?.epoch),
  },
  mesh: {
    title: "Mesh",
    group: "Operate",
    letter: "m",
    open: mesh,
    problems: meshProblems,
    used: isMeshUsed,
  },
  deliveries: { title: "Who runs what", group: "Operate", letter: "w", open: deliveries },
  keys: {
    title: "Keys",
    group: "Operate",
    letter: "k",
    open: keys,
    may: () => mayPlainKeys("read"),
  },
  sinks: {
    title: "Sinks",
    group: "Operate",
    letter: "i",
    open: sinks,
    may: maySeeSinks,
    used: async () => (await probe("/v1/sinks"))?.items.length > 0,
  },
  settings: { title: "Settings", group: "Operate", letter: "l", open: settings, may: mayAll },
  notifications: { title: "Notifications", group: "Operate", open: notifications, may: mayAll },
  rules: {
    title: "Schemas and guards",
    group: "Govern",
    letter: "h",
    open: rules,
    may: () => mayBelow("read", "confman/schema/") || mayBelow("read", "confman/guard/"),
  },
  quotas: { title: "Quotas and rates", group: "Govern", letter: "q", open: quotas, may: mayAll },
  audit: {
    title: "Audit",
    group: "Govern",
    letter: "a",
    open: audit,
    narrows: true,
    may: () => mayBelow("read", "confman/audit/"),
  },
  access: {
    title: "Users and roles",
    group: "Govern",
    letter: "u",
    open: access,
  },
};

/**
 * The page of the manual for each view, as a path below docs/.
 * @type {Record<string, string>}
 */
export const MANUAL = {
  projects: "start/projects.md",
  overview: "start/ui.md#check-the-clusters-health",
  timeline: "configs/history.md",
  configs: "start/ui.md#change-a-config",
  flags: "flags/flags.md",
  secrets: "secrets/secrets.md",
  drafts: "configs/reviews.md",
  rollouts: "configs/rollouts.md",
  services: "services/discovery.md",
  certificates: "secrets/certificates.md",
  regions: "regions/model.md",
  mesh: "services/mesh.md",
  deliveries: "configs/push.md",
  keys: "start/ui.md#find-the-view-for-a-job",
  sinks: "configs/sinks.md",
  notifications: "operate/notifications.md",
  rules: "configs/schemas.md",
  quotas: "operate/operations.md#set-quotas-and-rate-limits",
  settings: "operate/operations.md#change-a-setting",
  audit: "operate/audit.md",
  access: "operate/login.md",
  search: "start/ui.md#search",
};
