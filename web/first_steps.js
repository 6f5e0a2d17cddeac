// The getting-started guide on the overview of an empty server. Steps are checked off
// automatically.
import { h, copyButton, icon, refill } from "./dom.js";
import { health } from "./health.js";
import { peek, who } from "./http.js";
import { card, chip, hint, line, link, rowButton, segments, state, update } from "./parts.js";
import { mayAll } from "./rights.js";

const KEPT = "confman.guide"; // holds "shown" once this browser has seen the empty server
const EVERY_MS = 3000;
const STARTS = [
  ["configs", "Config", "A setting that updates live", "#/configs?do=new"],
  ["flags", "Flag", "A feature for some or all users", "#/flags?do=new"],
  ["services", "Service", "Find its healthy instances", "#/services?do=new"],
  ["import", "Import", "A YAML, JSON or .env file", "#/configs?do=import"],
];
/** @type {Record<string, string>} */
const COMMANDS = {
  "confman run": `confman run --endpoint ${location.origin} -- ./your-program`,
  curl: `curl ${location.origin}/v1/config`,
  OpenFeature: `curl -X POST ${location.origin}/ofrep/v1/evaluate/flags`,
  etcdctl: `etcdctl --endpoints ${location.origin} get --prefix confman/config/`,
};

/** @param {import("./view.js").View} view @param {() => any} changed */
export function firstSteps(view, changed) {
  const signs = [0, 1, 2].map(() => h("span", { class: "sign" })),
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
  /** @type {HTMLElement} */
  const node = card(
    "Three steps to start",
    [
      step(
        0,
        "Create something, or import what you have",
        h(
          "div",
          { class: "fields" },
          STARTS.map(([sign, name, text, href]) =>
            link([icon(sign), h("b", {}, name), hint(text)], href, "card start"),
          ),
        ),
      ),
      step(
        1,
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
        2,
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
    const filled = status.revision > 1;
    const done = [
      filled,
      health.clients && health.clients.clients.length > 0,
      who().authentication,
    ];
    if (!filled) localStorage.setItem(KEPT, "shown");
    if (done.every(Boolean)) localStorage.removeItem(KEPT);
    node.hidden = localStorage.getItem(KEPT) !== "shown";
    done.forEach((is, i) => update(signs[i], is ? state("good", "Done") : chip(i + 1, "accent")));
    changed();
  });
  return node;
}
