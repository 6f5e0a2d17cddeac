// The targets of notifications: a card on a project's page, and the view of the cluster's.
import { h, complain, copyButton, dialog, field, note, plural, since } from "./dom.js";
import { call, peek, queryOf } from "./http.js";
import {
  addButton,
  checkbox,
  cut,
  empty,
  group,
  head,
  hint,
  input,
  rowButton,
  select,
  stated,
  update,
} from "./parts.js";
import { listCard } from "./project_access.js";
import { mayAll } from "./rights.js";
import { mayManage } from "./scope.js";

/**
 * @typedef {import("./scope.js").Project} Project
 * @typedef {{name: string, kind: string, host: string, environments: string[], events: string[],
 *   state: string, waiting: number, lost: number, last_success?: string, error?: string,
 *   secret?: string}} Target
 */

const EVERY_MS = 5000;
/** @type {Record<string, string>} */
const KINDS = {
  slack: "Slack",
  mattermost: "Mattermost",
  teams: "Teams",
  discord: "Discord",
  "google-chat": "Google Chat",
  email: "E-mail",
  webhook: "Signed webhook",
};

/** @type {(project: Project | undefined, name?: string, action?: string) => string} */
const pathOf = (project, name = "", action = "") =>
  `/v1/notifications${name && `/${encodeURIComponent(name)}`}${action}` +
  (project ? `?${queryOf({ project: project.name })}` : "");

/** @type {(name: string, secret: string) => Promise<any>} */
const showSecret = (name, secret) =>
  dialog({
    title: `The secret of ${name}`,
    wide: true,
    cancel: "I have saved it",
    once: true,
    body: [
      h("p", {}, "It is shown only now. Your receiver checks each request's signature with it."),
      h(
        "div",
        { class: "with shown-once" },
        h("pre", { class: "grow" }, secret),
        copyButton(secret, "The secret"),
      ),
    ],
  });

/** @param {Project} [project] */
async function addTarget(project) {
  /** @type {Set<string>} */
  const environments = new Set();
  const url = input(),
    kind = select("", [["", "By the URL's host"], ...Object.entries(KINDS)], ""),
    name = input(),
    events = input("", { placeholder: "default" });
  const urlField = field(
    "URL",
    url,
    "A chat's webhook, your own, or smtp://USER:PASSWORD@HOST:587?from=ADDRESS&to=ADDRESS. " +
      "It is stored as a secret, and never shown again.",
  );
  /** @param {string} x */
  const choice = (x) => checkbox(x, false, (on) => environments[on ? "add" : "delete"](x));
  /** @type {Target | undefined} */
  const added = await dialog({
    title: `Notify about ${project?.name ?? "the cluster"}`,
    action: "Add",
    body: [
      urlField,
      field("Kind", kind, "Choose Mattermost if you host it yourself."),
      field("Name", name, "By default, its kind"),
      field("Events", events, "For more, list their kinds: default, config, flag.switched_on"),
      project && group("Only these environments", project.environments.map(choice)),
    ],
    submit() {
      if (!url.value.trim()) urlField.refuse("Enter a URL.");
      return call("POST", pathOf(project), {
        url: url.value.trim(),
        kind: kind.value || undefined,
        name: name.value || undefined,
        environments: [...environments],
        events: events.value.split(/[\s,]+/).filter(Boolean),
      });
    },
  });
  if (added?.secret) await showSecret(added.name, added.secret);
  if (added) note(`The target ${added.name} is added.`);
}

/** @type {(project: Project | undefined, name: string) => Promise<any>} */
const removeTarget = (project, name) =>
  dialog({
    title: `Remove the target ${name}?`,
    action: "Remove",
    danger: true,
    body: h("p", {}, "It gets no more messages, and the server forgets its URL."),
    async submit() {
      const { dropped } = await call("DELETE", pathOf(project, name));
      const rest = dropped ? `, with ${plural(dropped, "waiting event")}` : "";
      note(`The target ${name} is removed${rest}.`);
    },
  });

/** @type {(project: Project | undefined, name: string) => Promise<any>} */
const testTarget = (project, name) =>
  call("POST", pathOf(project, name, ":test"), {}).then(
    () => note(`The target ${name} has accepted a test message.`),
    complain,
  );

/** @param {Target} t */
function describe(t) {
  const where = t.environments.length ? ` in ${t.environments.join(", ")}` : "";
  return h(
    "span",
    { class: "subtitled grow" },
    cut(t.name, "name"),
    hint(`${KINDS[t.kind]} to ${t.host}: ${t.events.join(", ") || "default"} events${where}`),
    t.state === "failing"
      ? stated("bad", `Failing, with ${plural(t.waiting, "event")} waiting: ${t.error}`)
      : hint(t.last_success ? ["Last message: ", since(t.last_success)] : "No message yet"),
    t.lost > 0 && stated("warn", `${plural(t.lost, "event")} lost`),
  );
}

/**
 * Returns the card of a project's targets, or of the cluster's, and the function that reads them.
 * @type {(project: Project | undefined) => [HTMLElement, () => Promise<void>]}
 */
export function notificationsCard(project) {
  const node = h("div", {}),
    may = project ? mayManage(project) : mayAll();
  /** @param {Target} t */
  const row = (t) =>
    h(
      "li",
      {},
      describe(t),
      may && [
        rowButton("Test", () => testTarget(project, t.name).then(read), `Test ${t.name}`),
        rowButton("Remove…", () => removeTarget(project, t.name).then(read), `Remove ${t.name}`),
      ],
    );
  async function read() {
    const now = await peek(pathOf(project));
    if (!now) return;
    update(
      node,
      listCard(
        project ? "Notifications" : "Targets",
        now.targets.map(row),
        project
          ? "Nobody is told of its drafts, rollouts and expiring keys."
          : "Nobody is told of the cluster's problems.",
        may && addButton("New target", () => addTarget(project).then(read), "small"),
      ),
    );
  }
  return [node, read];
}

/** @param {import("./view.js").View} view */
export function notifications(view) {
  const [node, read] = notificationsCard(undefined);
  view.root.append(
    head("Notifications", "For the cluster's problems. A project's page has its own targets."),
    mayAll() ? node : empty("Only root sees these targets", "Yours are on your project's page."),
  );
  if (mayAll()) view.every(EVERY_MS, read);
}
