// A project's page: a summary of all that it owns, with links to the views that edit it.
import { h, button, complain, count, menu, since } from "./dom.js";
import { pendingDrafts } from "./drafts.js";
import { emergencyBanners } from "./emergency.js";
import { environmentPicker, environments, shownEnvironments } from "./environments.js";
import { guideBanner, isGuided } from "./first_steps.js";
import { get, peek, renew, selectProject } from "./http.js";
import { notificationsCard } from "./notifications.js";
import { bar, card, chip, cut, failure, hint, link, padded, table, update } from "./parts.js";
import { keysCard, membersCard } from "./project_access.js";
import { environmentsCard } from "./project_environments.js";
import { deleteProject, editProject } from "./project_form.js";
import { rollBackProject } from "./project_rollback.js";
import { locksCard } from "./project_locks.js";
import { metricsCard } from "./project_metrics.js";
import { sharesCard } from "./project_shares.js";
import { problemBanner } from "./projects.js";
import { canConfig, canFlag, mayAll } from "./rights.js";
import {
  isInProject,
  helpers,
  labelOf,
  mayAudit,
  prefixesOf,
  projectPath,
  readOwnEnvironments,
  reviewRules,
  secretEnvironments,
  shortName,
} from "./scope.js";
import { searchServer } from "./search.js";
import { proposeSecret } from "./secrets.js";
import { findServices, serviceState } from "./services.js";
import { Store } from "./store.js";
import { previewOf } from "./value.js";
import { address } from "./view.js";

/**
 * @typedef {import("./scope.js").Project} Project
 * @typedef {import("./view.js").View} View
 * @typedef {{view: View, project: Project, shown: () => string[]}} Page
 */

const ROWS = 5,
  SECRETS_MAX = 1000,
  EVERY_MS = 10000;
const TABS = {
  project: "Summary",
  configs: "Configs",
  flags: "Flags",
  secrets: "Secrets",
  services: "Services",
  drafts: "Drafts",
  certificates: "Certificates",
  audit: "Audit",
};

/** @type {(project: Project) => boolean} */
const mayPropose = ({ name, environments: all }) =>
  all.some((x) => canConfig("propose", x, `${name}/`));

/**
 * Reads the project that the URL names, and adds the tabs that lead to its other views. Returns
 * false if the view must not open.
 * @param {View} view
 */
export async function enterProject(view) {
  const name = view.get("project");
  /** @type {Project} */
  let project;
  try {
    project = await get(projectPath(name));
    project.own = (await readOwnEnvironments(name)) ?? [];
  } catch (e) {
    if (!view.closed) view.root.append(pageHead(name), card("", failure(e, `the project ${name}`)));
    return false;
  }
  if (view.closed) return false;
  view.project = project;
  selectProject(project);
  if (isGuided()) view.root.append(guideBanner());
  if (!mayPropose(project)) {
    const text = `You can read this project, but not change it. Ask ${helpers(project, "owner")}.`;
    view.root.append(h("p", { class: "hint project-note" }, text));
  }
  if (!Object.keys(TABS).includes(view.name)) return true; // a flag has tabs of its own
  const tabs = Object.entries(TABS)
    .filter(([x]) => x !== "audit" || mayAudit(project))
    .filter(([x]) => x !== "secrets" || secretEnvironments(project, "read").length)
    .map(([x, title]) => {
      const href = address(x, { project: name });
      return h("a", { href, "aria-current": x === view.name && "page" }, title);
    });
  view.root.append(h("nav", { class: "tabs project-tabs", "aria-label": name }, tabs));
  return true;
}

/** @type {(name: string, ...more: any[]) => HTMLElement} */
const pageHead = (name, ...more) =>
  h("header", { class: "head" }, crumb(), h("h1", {}, name), more);
const crumb = () => link("Projects /", "#/projects", "crumb");

/**
 * A card with a row for each of the first names, and a column for each environment.
 * @param {Page} page
 * @param {{kind: string, names: string[], more?: boolean, none: any, creates?: boolean,
 *   label?: (name: string) => string, cell: (name: string, environment: string) => any}} of
 */
function matrix({ project, shown }, { kind, names, more, none, creates, label, cell }) {
  const view = `${kind}s`,
    title = view[0].toUpperCase() + view.slice(1),
    to = (/** @type {object} */ query) => address(view, { project: project.name, ...query });
  const all = more || names.length <= ROWS ? view : count(names.length);
  const rows = names
    .slice(0, ROWS)
    .map((name) => [cut(label?.(name) ?? name, "name"), ...shown().map((x) => cell(name, x))]);
  return card(
    title,
    rows.length
      ? table(`${title} by environment`, ["Name", ...shown().map((x) => labelOf(project, x))], rows)
      : padded(none),
    rows.length > 0 && link(`All ${all}`, to({})),
    creates && link(`New ${kind}`, to({ do: "new" }), "button small"),
  );
}

/**
 * The configs or flags that changed last.
 * @param {Page} page @param {"config" | "flag"} kind @param {any[]} known
 */
function valuesCard(page, kind, known) {
  const { view, project, shown } = page,
    node = h("div", { class: "matrix" }),
    prefixes = prefixesOf(project, kind),
    store = new Store(view, kind, known, draw, prefixes);
  /** @type {(key: string, environment: string) => any} */
  function cell(key, environment) {
    const item = store.at(key, environment),
      query = { project: project.name, environment };
    if (!item) return hint("–");
    const own = item.environment === environment ? "own" : "hint";
    return kind === "flag"
      ? link(cut(item.audience, own), address("flag", { ...query, name: key }), "plain")
      : link(cut(previewOf(item), `mono ${own}`), address("configs", { ...query, key }), "plain");
  }
  function draw() {
    /** @type {any[]} */
    const sources = store.follow(shown());
    const loading = sources.some((x) => x.loading),
      error = sources.find((x) => x.error)?.error;
    /** @type {Map<string, number>} */
    const changed = new Map();
    for (const { items } of loading || error ? [] : sources)
      for (const [key, x] of items) changed.set(key, Math.max(x.revision, changed.get(key) ?? 0));
    const can = kind === "flag" ? canFlag : canConfig;
    update(
      node,
      matrix(page, {
        kind,
        names: [...changed].sort((a, b) => b[1] - a[1]).map(([key]) => key),
        more: sources.some((x) => x.more) || shown().length < project.environments.length,
        label: (key) => shortName(project, kind, key),
        cell,
        creates: project.environments.some((x) => can("propose", x, prefixes[0])),
        none: error
          ? failure(error, `the ${kind}s`, () => store.loadAll())
          : hint(loading ? "Loading…" : `No ${kind}s in ${shown().join(", ")} yet.`),
      }),
    );
  }
  view.watch(["show", "environment"], draw);
  return node;
}

/**
 * A card that reads its data again and again.
 * @param {Page} page @param {string} what @param {() => Promise<any>} read
 * @param {(data: any) => HTMLElement} render
 */
function polledCard({ view }, what, read, render) {
  const node = h("div", { class: "matrix" });
  /** @type {any} */
  let data;
  const draw = () => data && update(node, render(data));
  view.watch(["show", "environment"], draw);
  view.every(EVERY_MS, () =>
    read().then(
      (found) => ((data = found), draw()),
      (e) => data || update(node, card("", failure(e, what))),
    ),
  );
  return node;
}

/** @param {Page} page */
function secretsCard(page) {
  const { project } = page,
    readable = secretEnvironments(project, "read");
  if (!readable.length) return null;
  const read = () => searchServer({ kind: "secret", namespace: project.name }, SECRETS_MAX);
  return polledCard(page, "the secrets", read, ({ items, more }) => {
    /** @type {Map<string, any>} */
    const byPath = new Map(items.map((/** @type {any} */ x) => [x.name, x]));
    const names = [...byPath.keys()].flatMap((path) =>
      readable.filter((x) => path.startsWith(`${x}/`)).map((x) => path.slice(x.length + 1)),
    );
    return matrix(page, {
      kind: "secret",
      names: [...new Set(names)].sort(),
      more: true,
      creates: secretEnvironments(project, "write").length > 0,
      none: hint(`No secrets in ${readable.join(", ")} yet.`),
      cell(name, environment) {
        const path = `${environment}/${name}`,
          x = byPath.get(path);
        if (!x) return hint(!readable.includes(environment) ? "no access" : more ? "…" : "–");
        const href = address("secrets", { project: project.name, path });
        return link(x.deleted ? "deleted" : `version ${x.version}`, href, "plain");
      },
    });
  });
}

/** @param {Page} page */
function servicesCard(page) {
  const { project } = page;
  const read = () => findServices(project, "");
  return polledCard(page, "the services", read, (/** @type {any[]} */ all) =>
    matrix(page, {
      kind: "service",
      names: project.services,
      more: true,
      none: hint("The project has no services. Root assigns them."),
      cell(service, environment) {
        const ns = project.service_namespaces[environment],
          found = all.find((x) => x.name === service && x.namespace === ns);
        const href = address("services", { project: project.name, service, ns });
        return found ? link(serviceState(found), href, "plain") : hint("no instances");
      },
    }),
  );
}

/** @param {Page} page */
function draftsCard({ view, project }) {
  const node = h("div", { class: "stack" }),
    to = (/** @type {number | ""} */ id) => address("drafts", { project: project.name, id });
  view.listen({ topic: "drafts" }, async () => {
    const all = await pendingDrafts(project.name);
    const rows = all
      .slice(0, ROWS)
      .map((d) =>
        h(
          "li",
          {},
          link(cut(d.title || `Draft ${d.id}`), to(d.id), "with grow plain"),
          d.state !== "open" && chip(d.state, "hold"),
          hint(d.author),
          h("span", { class: "hint wide-only" }, since(d.updated_at, "")),
        ),
      );
    const more = link(all.length > ROWS ? `All ${count(all.length)}` : "All drafts", to(""));
    update(node, rows.length > 0 && card("Open drafts", h("ul", { class: "rows" }, rows), more));
  });
  return node;
}

/** @param {View} view */
export async function project(view) {
  const { project } = view;
  if (!project) return location.replace(address("projects"));
  const known = await environments();
  if (view.closed) return;
  const page = { view, project, shown: () => shownEnvironments(view, project.environments) },
    access = h("div", { class: "stack" });
  const unreviewed = h("div", { class: "stack" }, emergencyBanners(project));
  unreviewed.hidden = !project.unreviewed_emergencies;
  let latest = project;
  const [shares, readShares] = sharesCard(project);
  const [locks, readLocks] = locksCard(project);
  const [targets, readTargets] = notificationsCard(project);
  const [metrics, readMetrics] = metricsCard(project);
  const drawAccess = () =>
    update(
      access,
      membersCard(latest, changed),
      keysCard(latest, changed),
      environmentsCard(latest),
      targets,
      shares,
      locks,
    );
  async function read() {
    const now = await peek(projectPath(latest.name));
    if (now) now.own = (await readOwnEnvironments(latest.name)) ?? latest.own;
    if (!now || view.closed) return;
    const redraws = now.version !== latest.version || now.role !== latest.role;
    latest = now;
    update(unreviewed, emergencyBanners(now));
    unreviewed.hidden = !now.unreviewed_emergencies;
    // The permissions decide what the other cards offer.
    if (redraws) await renew().then(() => view.closed || dispatchEvent(new Event("viewstale")));
    else drawAccess();
  }
  async function changed() {
    await renew();
    // Owners who have removed themselves can no longer read the project.
    if (mayAll() || isInProject(latest.name)) read();
    else location.hash = address("projects");
  }
  const cards = [
    draftsCard(page),
    page.shown().length < project.environments.length &&
      bar(h("span", { class: "end wide-only" }), environmentPicker(view, project.environments)),
    valuesCard(page, "config", known),
    valuesCard(page, "flag", known),
    secretsCard(page),
    servicesCard(page),
    metrics,
  ];
  document.title = `${project.name} · confman`;
  view.root.append(
    pageHead(
      project.name,
      project.role && chip(project.role, "accent"),
      hint(reviewRules(project, project.review).join("; ")),
      h(
        "div",
        { class: "actions" },
        mayPropose(project) &&
          button("Roll back…", () => rollBackProject(latest).catch(complain)),
        project.role === "developer" &&
          project.review.length > 0 &&
          button("Propose a secret…", () => proposeSecret(latest).catch(complain)),
        mayAll() &&
          menu("Manage", [
            ["Settings…", () => editProject(latest).catch(complain)],
            ["Delete…", () => deleteProject(latest)],
          ]),
      ),
    ),
    problemBanner(view),
    unreviewed,
    h("div", { class: "railed project" }, h("div", { class: "stack" }, cards), access),
  );
  drawAccess();
  view.every(EVERY_MS, read);
  view.every(EVERY_MS, readShares);
  view.every(EVERY_MS, readLocks);
  view.every(EVERY_MS, readTargets);
  view.every(EVERY_MS, readMetrics);
}
