// The list of the user's projects, which is where the web UI opens.
import { h, button, complain, plural } from "./dom.js";
import { isGuided } from "./first_steps.js";
import { countProblems, health, onHealth } from "./health.js";
import { get, peek, who } from "./http.js";
import { List, wrapped } from "./list.js";
import {
  addButton,
  banner,
  bar,
  chip,
  cut,
  empty,
  failure,
  head,
  hint,
  link,
  search,
  update,
} from "./parts.js";
import { editProject } from "./project_form.js";
import { mayAll } from "./rights.js";
import { labelOf, readProjects } from "./scope.js";
import { address } from "./view.js";

const EVERY_MS = 15000;

/** Returns the URL at which the web UI opens, or "" for the overview. */
export async function startAddress() {
  const cluster = await peek("/v1/cluster");
  // Without a leader the projects cannot be read, and the overview says why.
  const all = cluster && !cluster.leader ? null : await readProjects();
  if (!all?.length || isGuided()) return "";
  return all.length > 1 ? address("projects") : address("project", { project: all[0].name });
}

/**
 * Returns a live banner with the overview's worst problem, for those who start on a project.
 * @param {import("./view.js").View} view
 */
export function problemBanner(view) {
  const node = h("div", { class: "stack" });
  function draw() {
    const all = health.known ? health.problems.filter((p) => p.tone !== "hold") : [],
      others = countProblems(all.slice(1));
    update(
      node,
      all.length > 0 &&
        banner(
          all[0].tone,
          [
            "In the cluster: ",
            h("b", {}, all[0].title),
            others > 0 && `, and ${plural(others, "more problem")}`,
          ],
          link("See the overview", "#/overview", "button small"),
        ),
    );
  }
  view.onClose(onHealth(draw));
  draw();
  return node;
}

/** @param {import("./view.js").View} view */
export function projects(view) {
  /** @type {Map<string, any> | undefined} */
  let all;
  const find = () => view.get("find").trim().toLowerCase(),
    summary = h("span");
  /** @type {(name: string) => import("./scope.js").Project} */
  const at = (name) => all?.get(name);
  /** @param {string} name */
  function role(name) {
    const { role } = at(name);
    return role ? chip(role, "accent") : hint(who().authentication ? "root" : "–");
  }
  /** @type {(name: string) => string[]} */
  const environmentsOf = (name) => at(name).environments.map((x) => labelOf(at(name), x));
  const list = new List(
    view,
    "Projects",
    () => [
      { title: "Project", cell: (x) => wrapped(x, find()) },
      { title: "Your role", width: "8.5rem", cell: role },
      {
        title: "Environments",
        width: "1.5fr",
        minor: true,
        cell: (x) => cut(environmentsOf(x).join(", ")),
      },
      { title: "Services", minor: true, cell: (x) => cut(at(x).services.join(", "), "hint") },
    ],
    (project) => (location.hash = address("project", { project })),
  );
  const open = (/** @type {{name: string} | undefined} */ made) =>
    made && (location.hash = address("project", { project: made.name }));
  const create = () => editProject().then(open, complain),
    maker = addButton("New project", create);
  maker.hidden = true;
  view.root.append(
    head("Projects", summary, maker),
    problemBanner(view),
    bar(search(view, "Search projects")),
    list.node,
  );
  const nothing = () =>
    find()
      ? empty(
          `No project contains “${find()}”`,
          "",
          button("Clear the search", () => view.set({ find: "" })),
        )
      : empty(
          mayAll() ? "No projects yet" : "You are not a member of any project",
          "A project holds a team's configs, flags, secrets and services. " +
            "Its owners add the members.",
          mayAll() && addButton("Create a project", create, ""),
        );
  function draw() {
    if (!all) return;
    summary.textContent = all.size ? plural(all.size, "project") : "";
    list.show(
      [...all.keys()].filter((x) => x.includes(find())),
      nothing,
    );
  }
  async function read() {
    try {
      /** @type {import("./scope.js").Project[]} */
      const found = (await get("/v1/projects")).projects;
      found.sort((a, b) => Number(!a.role) - Number(!b.role));
      all = new Map(found.map((p) => [p.name, p]));
      maker.hidden = !mayAll();
      draw();
    } catch (e) {
      list.show([], () => failure(e, "the projects", read));
    }
  }
  view.keys.n = () => !maker.hidden && create();
  view.watch(["find"], draw);
  view.every(EVERY_MS, read);
  if (view.get("do")) (view.set({ do: "" }), create());
}
