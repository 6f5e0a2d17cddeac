// The getting-started guide on the overview of an empty server. Steps are checked off
// automatically.
import { h, copyButton, icon, refill } from "./dom.js";
import { health } from "./health.js";
import { peek, who } from "./http.js";
import { card, chip, hint, line, link, rowButton, segments, state, update } from "./parts.js";
import { mayAll } from "./rights.js";
import { readProjects } from "./scope.js";
import { address } from "./view.js";

const KEPT = "confman.guide"; // holds "shown" once this browser has seen the empty server
const EVERY_MS = 3000;
const STARTS = [
  ["configs", "Config", "A setting that updates live", "configs", "new"],
  ["flags", "Flag", "A feature for some or all users", "flags", "new"],
  ["services", "Service", "Find its healthy instances", "services", "new"],
  ["import", "Import", "A YAML, JSON or .env file", "configs", "import"],
];
/** @type {Record<string, string>} */
const COMMANDS = {
  "confman run": `confman run --endpoint ${location.origin} --prefix app/ -- ./your-program`,
  curl: `curl ${location.origin}/v1/config`,
  OpenFeature: `curl -X POST ${location.origin}/ofrep/v1/evaluate/flags`,
  etcdctl: `etcdctl --endpoints ${location.origin} get --prefix confman/config/`,
};

/** @param {import("./view.js").View} view @param {() => any} changed */
export function firstSteps(view, changed) {
  const signs = [0, 1, 2, 3].map(() => h("span", { class: "sign" })),
    starts = h("div", { class: "fields" }),
    command = h("div", { class: "with" });
  /** @type {(i: number, title: string, ...body: any[]) => HTMLElement} */
  const step = (i, title, ...body) =>
    h(
      "div",
      { class: "step" },
      signs[i],
      h("div", { class: "group" }, h("b", { class: "line" }, title), body),
    );
  const choose = (/** @type {string} */ name) =>
    refill(
      command,
      h("pre", { class: "grow" }, COMMANDS[name]),
      copyButton(COMMANDS[name], "The command"),
    );
  const hide = () => (localStorage.setItem(KEPT, "hidden"), (node.hidden = true), changed());
  const projectStep = step(
    0,
    "Create a project",
    line(
      hint("A project holds a team's configs, flags, secrets and services."),
      link("New project", address("projects", { do: "new" }), "button end"),
    ),
  );
  /** @param {string} [project] */
  const drawStarts = (project) =>
    update(
      starts,
      STARTS.map(([sign, name, text, to, act]) =>
        link(
          [icon(sign), h("b", {}, name), hint(text)],
          // A project lists only its own services, and the user may register any.
          address(to, { project: to === "services" ? "" : project, do: act }),
          "card start",
        ),
      ),
    );
  /** @type {HTMLElement} */
  const node = card(
    "First steps",
    [
      projectStep,
      step(1, "Create something, or import what you have", starts),
      step(
        2,
        "Read it from an application",
        hint("This step is done when a client subscribes with a name, as confman run does."),
        segments(
          "Client",
          Object.keys(COMMANDS).map((x) => [x, x]),
          "confman run",
          choose,
          "tabs",
        ),
        command,
      ),
      step(
        3,
        "Turn on sign-in",
        line(
          hint("Until then, anyone who can reach this address can change everything."),
          link("Set up sign-in", "#/access", "button end"),
        ),
      ),
    ],
    rowButton("Hide", hide),
  );
  node.hidden = true;
  choose("confman run");
  view.every(EVERY_MS, async () => {
    const status =
      mayAll() && localStorage.getItem(KEPT) !== "hidden" && (await peek("/v1/status"));
    if (!status) return;
    if (status.revision <= 1) localStorage.setItem(KEPT, "shown");
    if (localStorage.getItem(KEPT) !== "shown") return;
    const [projects, found] = await Promise.all([readProjects(), peek("/v1/search?limit=1")]);
    drawStarts(projects?.[0]?.name);
    const done = [
      Boolean(projects?.length),
      found?.items.length > 0,
      health.clients && health.clients.clients.length > 0,
      who().authentication,
    ];
    if (done.every(Boolean)) localStorage.removeItem(KEPT);
    node.hidden = localStorage.getItem(KEPT) !== "shown";
    done.forEach((is, i) =>
      update(signs[i], is ? state("good", "Done") : chip(projects ? i + 1 : i, "accent")),
    );
    changed();
  });
  return node;
}
