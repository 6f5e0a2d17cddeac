// The guide on root's overview, from a cluster without a project to an application that has a
// config. The server's answers check off its steps.
import { h, button, complain, copyButton, icon, note } from "./dom.js";
import { isLive } from "./environments.js";
import { health, onHealth } from "./health.js";
import { call, onSession, peek, queryOf, who } from "./http.js";
import {
  banner,
  card,
  chip,
  hint,
  line,
  link,
  padded,
  rowButton,
  segments,
  state,
  update,
} from "./parts.js";
import { editProject } from "./project_form.js";
import { mayAll } from "./rights.js";
import { projectPath } from "./scope.js";
import { setup, snippets } from "./snippets.js";
import { address } from "./view.js";

/**
 * How far the person has come. `config` and `flag` are full names.
 * @typedef {{project?: import("./scope.js").Project, environment?: string, config?: string,
 *   flag?: string, ca?: string, client?: string}} Progress
 */

const KEPT = "confman.guide"; // "shown" from a visit without a project until the guide is done
const STARTS = [
  ["configs", "Config", "A setting that updates live", "configs", "new"],
  ["flags", "Flag", "A feature for some or all users", "flags", "new"],
  ["import", "Import", "A YAML, JSON or .env file", "configs", "import"],
];

/**
 * The keys that the guide has created, by PROJECT/NAME. They are never written to the browser's
 * storage, so a reload forgets them.
 * @type {Map<string, {token: string, created?: number}>}
 */
const tokens = new Map();
/** @type {(project: string | undefined, key: any) => string | undefined} */
function tokenOf(project, key) {
  const kept = tokens.get(`${project}/${key.name}`);
  if (!kept) return undefined;
  // A key that is rotated or made again keeps its name, but has another time.
  kept.created = kept.created ?? key.created_at_ms;
  return kept.created === key.created_at_ms ? kept.token : undefined;
}
onSession((/** @type {any} */ now, /** @type {any} */ before) => {
  if (before.user && now.user !== before.user) tokens.clear();
});

let chosen = "confman run";
/** A finished guide stays until a reload, because it has the only copy of the key. */
let isFinished = false;

export const isGuided = () => mayAll() && localStorage.getItem(KEPT) === "shown";

/** Returns the way back from a project's views, to which the steps lead. */
export const guideBanner = () =>
  banner("hold", "First steps is not finished.", link("Continue", "#/overview", "button small"));

/** After a failed read, the guide stays as it is. The overview reports the cause. */
class Unread extends Error {}
/** @type {(path: string) => Promise<any>} */
const need = async (path) => (await peek(path)) ?? Promise.reject(new Unread());

/**
 * Returns the project's config or flag that was changed last, in one of these environments.
 * @param {string} kind @param {string} prefix @param {string[]} environments
 */
async function newest(kind, prefix, environments) {
  /** @type {Required<import("./search.js").Item>[]} */
  const all = (await need(`/v1/search?${queryOf({ kind, q: prefix, limit: 1000 })}`)).items;
  return all
    .filter((x) => x.name.startsWith(prefix))
    .filter((x) => x.environment === "default" || environments.includes(x.environment))
    .sort((a, b) => a.updated_at.localeCompare(b.updated_at))
    .pop();
}

/**
 * Returns the name of a connected client that has acknowledged the config's current value.
 * @param {string} key @param {string} environment
 */
async function clientWith(key, environment) {
  /** @type {{client: string, connected: boolean, subscriptions: any[]}[]} */
  const all = (await need(`/v1/deliveries?${queryOf({ key, environment })}`)).clients;
  const hasIt = (/** @type {any} */ s) => s.state === "running" && s.values?.[0]?.current;
  return all.find((c) => c.connected && c.subscriptions.some(hasIt))?.client;
}

/** @type {(name: string) => Promise<Progress>} */
async function readProgress(name) {
  /** @type {import("./scope.js").Project} */
  const project = await need(projectPath(name));
  // A later change in production must not move the guide there.
  const safe = project.environments.filter((x) => !isLive(project, x));
  const config =
    (await newest("config", `${name}/`, safe)) ??
    (await newest("config", `${name}/`, project.environments));
  const environment =
    project.environments.find((x) => x === config?.environment) ??
    safe[0] ??
    project.environments[0];
  const [flag, client, trust] = await Promise.all([
    newest("flag", `${name}.`, [environment]),
    config && clientWith(config.name, environment),
    health.report?.cluster_ca ? need("/v1/cluster/trust") : null,
  ]);
  const ca = trust?.certificates;
  return { project, environment, config: config?.name, flag: flag?.name, client, ca };
}

/**
 * The members' own addresses may be unreachable behind a proxy or in a container. They are used if
 * the browser has reached one of them, or if the cluster's CA has certified them.
 * @returns {string[]}
 */
function endpoints() {
  /** @type {string[]} */
  const all = (health.cluster?.members ?? [])
    .flatMap((/** @type {any} */ x) => x.client?.split(",")[0] || [])
    .map((/** @type {string} */ x) => (x.includes("://") ? x : `${location.protocol}//${x}`));
  if (all.includes(location.origin)) return [...new Set([location.origin, ...all])];
  return health.report?.cluster_ca && all.length ? all : [location.origin];
}

/** @type {(title: string, text: string, classes?: string) => HTMLElement} */
const block = (title, text, classes) =>
  h(
    "div",
    { class: "snippet", role: "group", "aria-label": title },
    line(hint(title), copyButton(text, `“${title}”`)),
    h("pre", { tabindex: "0", class: classes }, text),
  );

/** @param {import("./view.js").View} view */
export function firstSteps(view) {
  /** @type {Progress} */
  let now = {};
  const steps = h("div");
  const node = card("First steps", steps, rowButton("Hide", hide));
  node.hidden = true;

  function hide() {
    localStorage.setItem(KEPT, "hidden");
    node.hidden = true;
    note("First steps is hidden.", ["Undo", () => (localStorage.setItem(KEPT, "shown"), read())]);
  }
  const createProject = () => editProject().then(read);
  async function createKey() {
    const { project, environment } = now;
    if (!project) return;
    let name = environment;
    for (let n = 2; project.keys?.some((x) => x.name === name); n++) name = `${environment}-${n}`;
    const made = await call("POST", `${projectPath(project.name)}/keys`, { name, environment });
    tokens.set(`${project.name}/${name}`, { token: made.key });
    await read();
  }

  /** @param {import("./snippets.js").Target} target */
  function program(target) {
    const all = snippets(target),
      { about, install, file, code, run } = all[chosen];
    const choices = Object.keys(all).map((x) => /** @type {[string, string]} */ ([x, x]));
    return [
      segments("Client", choices, chosen, (x) => ((chosen = x), draw()), "tabs"),
      hint(about ?? "Work in an empty folder beside your clone of confman."),
      !target.ca &&
        location.protocol === "https:" &&
        hint("If the server's CA is private, also set CONFMAN_CACERT, or curl's --cacert."),
      block("Connect", setup(target), "short"),
      install && block("Install", install),
      code && block(`Save as ${file}`, code),
      block("Run", run),
    ];
  }

  /** @returns {[done: any, title: string, ...body: any[]][]} */
  function listSteps() {
    const { project, environment = "", config, flag, ca, client } = now;
    const keys = (project?.keys ?? []).filter(
      (x) => x.role === "app" && x.environment === environment,
    );
    const known = keys.map((x) => tokenOf(project?.name, x)).find(Boolean);
    const token = known ?? (who().authentication ? "PASTE_YOUR_KEY_HERE" : undefined);
    const connection = { endpoints: endpoints(), ca, token };
    /** @type {(text: string, act: () => Promise<any>) => HTMLElement} */
    const action = (text, act) => button(text, () => act().catch(complain), { class: "end" });
    return [
      [
        project,
        "Create a project",
        project
          ? hint(link(project.name, address("project", { project: project.name })), " is created.")
          : line(
              hint("A project holds a team's configs, flags, secrets and services."),
              action("New project", createProject),
            ),
      ],
      [
        config,
        "Create a config, and a flag if you like",
        config && hint(`The programs below read ${[config, flag].filter(Boolean).join(" and ")}.`),
        project &&
          h(
            "div",
            { class: "fields" },
            STARTS.map(([sign, name, text, to, act]) =>
              link(
                [icon(sign), h("b", {}, name), hint(text)],
                address(to, { project: project.name, environment, do: act }),
                "card start",
              ),
            ),
          ),
      ],
      [
        keys.length > 0,
        "Give the application a key",
        config &&
          (known
            ? hint(`The key for ${environment} is under Connect, until you reload the page.`)
            : line(
                hint(
                  keys.length
                    ? `A key is shown only once. Use yours for ${environment}, or create another.`
                    : `The key lets a program read the project in ${environment}.`,
                ),
                action("Create a key", createKey),
              )),
      ],
      [
        client,
        "Read it from an application",
        project &&
          config && [
            h(
              "p",
              { role: "status" },
              client ? `The program “${client}”` : "No running application",
              ` has the current value of ${config} in ${environment}.`,
            ),
            program({ ...connection, project: project.name, environment, config, flag }),
          ],
      ],
      [
        who().authentication,
        "Turn on sign-in",
        !who().authentication &&
          line(
            hint("Until then, anyone who can reach this address can change everything."),
            link("Set up sign-in", "#/access", "button end"),
          ),
      ],
    ];
  }

  function draw() {
    const all = listSteps();
    if (all.every(([done]) => done) && isGuided()) {
      isFinished = true;
      localStorage.removeItem(KEPT);
    }
    update(
      steps,
      all.map(([done, title, ...body], i) =>
        h(
          "div",
          { class: "step", role: "group", "aria-label": title },
          h("span", { class: "sign" }, done ? state("good", "Done") : chip(i + 1, "accent")),
          h("div", { class: "group" }, h("b", { class: "line" }, title), body),
        ),
      ),
      (now.client || isFinished) &&
        padded(
          hint(
            "Next, on ",
            link("the project's screen", address("project", { project: now.project?.name })),
            ": add members, create a key for prod, and propose a change there for review.",
          ),
        ),
    );
  }

  const isHidden = () => !mayAll() || localStorage.getItem(KEPT) === "hidden";
  let reads = 0,
    shown = 0; // the number of the read on the screen
  async function read() {
    if (isHidden() || !health.known) return;
    const turn = ++reads;
    try {
      const [first] = (await need("/v1/projects?page_size=1")).items;
      if (!first && !isHidden()) localStorage.setItem(KEPT, "shown");
      if (!isGuided() && !isFinished) return;
      const found = first ? await readProgress(first.name) : {};
      if (turn < shown) return;
      shown = turn;
      now = found;
      node.hidden = isHidden();
      draw();
    } catch (e) {
      if (!(e instanceof Unread)) throw e;
    }
  }
  view.onClose(onHealth(read));
  read();
  return node;
}
