// The card of a project's own environments, and the dialogs that add and remove one.
import { ends, told } from "./accounts.js";
import { h, complain, dialog, field, note } from "./dom.js";
import { call, queryOf, renew, who } from "./http.js";
import {
  addButton,
  card,
  checkbox,
  hint,
  input,
  link,
  padded,
  rowButton,
  select,
} from "./parts.js";
import { mayAll } from "./rights.js";
import { labelOf, labelled, mayManage, projectPath } from "./scope.js";
import { address } from "./view.js";

/**
 * @typedef {import("./scope.js").Project} Project
 * @typedef {import("./scope.js").OwnEnvironment} OwnEnvironment
 */

const DAY_S = 86400;
/** @type {[string, string][]} */
const LIFETIMES = [1, 3, 7, 30].map((n) => [String(n * DAY_S), n > 1 ? `${n} days` : "a day"]);
/** @type {Record<string, string>} */
const ABOUT = {
  preview: "It uses its parent's secrets and services, and ends with its data and keys.",
  personal: "It has your own overrides, and uses its parent's secrets and services.",
  permanent: "It has secrets of its own, and stays until an owner removes it.",
};

/** @type {(project: Project) => boolean} */
const mayDevelop = (project) => mayAll() || /^(developer|approver|owner)$/.test(project.role ?? "");
/** @type {(x: OwnEnvironment) => boolean} */
const isPreview = (x) => x.personal || Boolean(x.expires);

/** @param {Project} project @param {OwnEnvironment} x */
function mayChange(project, x) {
  if (mayManage(project)) return true;
  if (!isPreview(x) || !mayDevelop(project)) return false;
  return !x.personal || x.created_by === who().user || project.role === "approver";
}

// The roles have gained or lost an environment, and every card has a column for it.
const reopen = () => renew().then(() => dispatchEvent(new Event("viewstale")));

/** @param {Project} project */
async function add(project) {
  const { own = [] } = project,
    name = input("", { autofocus: true }),
    nameField = field("Name", name, "Lower-case letters, digits and hyphens, such as pr-412"),
    ttl = select("", LIFETIMES, String(3 * DAY_S)),
    ttlField = field("Ends after", ttl),
    about = hint(ABOUT.preview);
  const all = [
      ...project.environments,
      ...own.filter((x) => !isPreview(x)).map((x) => x.full_name),
    ],
    parent = select("", labelled(project, all), all[0]);
  /** @type {[string, string][]} */
  const kinds = [
    ["preview", "Short-lived"],
    ["personal", "Personal"],
  ];
  if (mayManage(project)) kinds.push(["permanent", "Permanent"]);
  const kind = select("", kinds, "preview", (to) => {
    about.textContent = ABOUT[to];
    nameField.hidden = to === "personal";
    ttlField.hidden = to !== "preview";
  });
  const made = await dialog({
    title: `New environment of ${project.name}`,
    action: "Add",
    body: [field("Kind", kind), about, nameField, field("Inherits from", parent), ttlField],
    submit() {
      const personal = kind.value === "personal";
      if (!personal && !name.value) nameField.refuse("An environment needs a name.");
      return call("POST", `${projectPath(project.name)}/environments`, {
        ...(personal ? { personal } : { name: name.value }),
        parent: parent.value,
        ttl_s: kind.value === "preview" ? Number(ttl.value) : undefined,
      });
    },
  });
  if (!made) return;
  const missing = made.missing_secrets?.join(", ");
  note(
    missing
      ? `${made.name} is added. Its application cannot start without these secrets: ${missing}.`
      : `${made.name} is added.`,
  );
  await reopen();
}

/** @param {Project} project @param {OwnEnvironment} x */
async function remove(project, x) {
  let force = false;
  const path = `${projectPath(project.name)}/environments`;
  const done = await dialog({
    title: `Remove the environment ${x.name}?`,
    action: "Remove",
    danger: true,
    body: [
      h("p", {}, "Its configs, flags, secrets and keys are removed too. This cannot be undone."),
      !isPreview(x) && checkbox("Remove it even if it has data", false, (on) => (force = on)),
    ],
    submit: () => call("DELETE", `${path}?${queryOf({ name: x.name, force: force || undefined })}`),
  });
  if (!done) return;
  note(`${x.name} is removed.`);
  await reopen();
}

/** @param {Project} project @param {OwnEnvironment} x */
async function addKey(project, x) {
  const made = await call("POST", `${projectPath(project.name)}/keys`, { environment: x.name });
  await told(made.name, made.key);
  await reopen();
}

/** @param {Project} project @param {OwnEnvironment} x */
function row(project, x) {
  const href = address("configs", { project: project.name, environment: x.full_name }),
    hasKey = project.keys?.some((key) => key.environment === x.full_name);
  return h(
    "li",
    {},
    h(
      "span",
      { class: "subtitled grow" },
      link(labelOf(project, x.full_name), href, "name plain"),
      hint([
        `${x.personal ? "personal, " : ""}inherits from ${labelOf(project, x.parent)}`,
        x.expires && [", ", ends(Date.parse(x.expires))],
      ]),
    ),
    mayChange(project, x) && [
      !hasKey && rowButton("Key…", () => addKey(project, x).catch(complain), `Key for ${x.name}`),
      rowButton("Remove…", () => remove(project, x), `Remove the environment ${x.name}`),
    ],
  );
}

/** @param {Project} project */
export function environmentsCard(project) {
  const rows = (project.own ?? []).map((x) => row(project, x));
  return card(
    "Own environments",
    rows.length
      ? h("ul", { class: "rows people" }, rows)
      : padded(hint("None yet. Add one for a pull request, or for your own overrides.")),
    mayDevelop(project) && addButton("Add environment", () => add(project), "small"),
  );
}
