// The cards of a project's members and keys, and the dialogs in which an owner changes them.
import { GRACE, LASTS, ends, told } from "./accounts.js";
import { h, dialog, field, note } from "./dom.js";
import { call, queryOf } from "./http.js";
import { bindingFields, readIssuers } from "./issuers.js";
import { offerRotation } from "./leavers.js";
import {
  addButton,
  card,
  checkbox,
  cut,
  hint,
  input,
  link,
  padded,
  rowButton,
  select,
} from "./parts.js";
import { mayAll } from "./rights.js";
import { labelled, mayManage, projectPath, shortEnvironment } from "./scope.js";

/** @typedef {import("./scope.js").Project} Project */

const HOUR_S = "3600";
/** @type {[string, string][]} */
const KINDS = [
  ["", "One person"],
  ["group:oidc:", "A group of single sign-on"],
];
/** @type {Record<string, string>} */
const ROLES = {
  viewer: "Reads configs, flags, services and history.",
  auditor: "Also reads the audit log and who has access, but no secret. Changes nothing.",
  developer: "Changes environments without review, and proposes changes in the others.",
  approver: "Also approves and publishes drafts, and reads and writes all secrets.",
  owner: "Also manages members, keys and schemas.",
};

/** @type {(choices: any[][], value: string) => HTMLSelectElement} */
const durations = (choices, value) =>
  select(
    "",
    choices.map(([seconds, text]) => [String(seconds), text]),
    value,
  );

/** @type {(what: string, text: string, path: string) => Promise<any>} */
export const confirmRemoval = (what, text, path) =>
  dialog({
    title: `Remove ${what}?`,
    action: "Remove",
    danger: true,
    body: h("p", {}, text),
    submit: () => call("DELETE", path),
  });

/** @type {(name: string, ...details: any[]) => HTMLElement} */
export const described = (name, ...details) =>
  h("span", { class: "subtitled grow" }, cut(name, "name"), hint(details));

/** @type {(title: string, rows: HTMLElement[], none: string, add: any) => HTMLElement} */
export const listCard = (title, rows, none, add) =>
  card(title, rows.length ? h("ul", { class: "rows people" }, rows) : padded(hint(none)), add);

/** @param {Project} project @param {() => any} changed */
export function membersCard(project, changed) {
  const { name, members = [] } = project,
    path = `${projectPath(name)}/members`;
  /** @param {import("./scope.js").Member} [member] */
  async function setRole(member) {
    const user = input(member?.user),
      userField = field("User", user, "The name of an existing user, or of a group"),
      kind = select("", KINDS, ""),
      newUser = h("p", { hidden: true }, link("New user…", "#/access?do=new")),
      about = hint(ROLES[member?.role ?? "developer"]);
    const role = select("", Object.keys(ROLES), member?.role ?? "developer", (to) => {
      about.textContent = ROLES[to];
    });
    const done = await dialog({
      title: member ? `Role of ${member.user}` : `New member of ${name}`,
      action: member ? "Save" : "Add",
      body: [!member && [field("Kind", kind), userField, newUser], field("Role", role), about],
      submit() {
        const typed = user.value.trim(),
          full = member?.user ?? kind.value + typed;
        if (!typed) userField.refuse("Enter the name of a user.");
        if (!member && members.some((x) => x.user === full))
          userField.refuse(`${typed} is a member already.`);
        return call("POST", path, { user: full, role: role.value }).catch((e) => {
          if (member || kind.value || e.code !== "user_not_found") throw e;
          newUser.hidden = !mayAll();
          userField.refuse(
            `There is no user ${typed}. ${mayAll() ? "Add one" : "Ask root to add one"} with ` +
              "“New user”, under Users and roles. Single sign-on adds users when they sign in.",
          );
        });
      },
    });
    if (!done) return;
    note(`${done.user} has the role ${done.role} in ${name}.${leftBehind(done)}`);
    await offerRotation(name, done.seen_keys);
    changed();
  }
  /** @param {string} user */
  async function remove(user) {
    const text = "They lose the access that the project gives them at once.";
    const done = await confirmRemoval(`${user} from ${name}`, text, `${path}?${queryOf({ user })}`);
    if (!done) return;
    note(`${user} is removed from ${name}.${leftBehind(done)}`);
    await offerRotation(name, done.seen_keys);
    changed();
  }
  const owners = members.filter((x) => x.role === "owner"),
    onlyOwner = owners.length === 1 && owners[0]; // the server refuses to remove the last one
  const rows = members.map((x) =>
    h(
      "li",
      {},
      described(x.user, x === onlyOwner ? "the only owner" : x.role, x.disabled && ", disabled"),
      mayManage(project) &&
        x !== onlyOwner && [
          rowButton("Role…", () => setRole(x), `Role of ${x.user}`),
          rowButton("Remove…", () => remove(x.user), `Remove ${x.user}`),
        ],
    ),
  );
  return listCard(
    "Members",
    rows,
    "No members yet. Begin with an owner, who can add the others.",
    mayManage(project) && addButton("Add member", setRole, "small"),
  );
}

/** @param {{left_environments?: {name: string}[]}} answer */
function leftBehind({ left_environments: left = [] }) {
  return left.map((x) => ` The personal environment ${x.name} stays until you remove it.`).join("");
}

/** @type {(box: HTMLInputElement) => string[]} */
const originsIn = (box) => box.value.split(/[\s,]+/).filter(Boolean);
/** @type {(box: HTMLInputElement) => HTMLElement} */
const originsField = (box) =>
  field("Origins", box, "Addresses with their scheme, separated by commas. Phones need none.");

/** @type {(key: import("./scope.js").Key) => string} */
function useOf({ role, environment: full = "", origins = [], issuer, subject }) {
  const pages = origins.join(", "),
    environment = shortEnvironment(full);
  if (role === "public") return `public in ${environment}, for ${pages || "no web page"}`;
  const use = environment ? `application in ${environment}` : "CI";
  if (subject) return `${use}, for ${subject} of ${issuer}`;
  return pages ? `${use}, also for ${pages} until it is rotated` : use;
}

/** @param {Project} project @param {() => any} changed */
export function keysCard(project, changed) {
  const path = `${projectPath(project.name)}/keys`;
  /** @type {(of: {title: string, action: string}, body: any[], query: string,
   *   fields: () => object) => Promise<void>} An empty lifetime is the previous key's. */
  async function issue(of, body, query, fields) {
    const ttl = query
      ? durations([["", "As long as the old key was"], ...LASTS], "")
      : durations(LASTS, "0");
    const made = await dialog({
      ...of,
      body: [body, field("Valid for", ttl)],
      submit: () =>
        call("POST", path + query, {
          ...fields(),
          ttl_s: ttl.value ? Number(ttl.value) : undefined,
        }),
    });
    if (!made) return;
    changed();
    if (made.key) await told(made.name, made.key, made.role === "public");
  }
  async function add() {
    const binding = bindingFields(await readIssuers().catch(() => []), project.name);
    const use = select("", [...labelled(project, project.environments), ["", "CI"]], "?"),
      name = input(),
      origins = input(),
      pages = h("div", { hidden: true }, originsField(origins));
    const mark = checkbox("Public: for browsers and phones", false, (on) => (pages.hidden = !on));
    return issue(
      { title: `New key of ${project.name}`, action: "Create key" },
      [
        field("For", use, "An application reads one environment. CI plans and applies changes."),
        mark,
        pages,
        binding.nodes,
        field("Name", name, "Empty: the name of the environment, public-ENVIRONMENT, or ci"),
      ],
      "",
      () => ({
        ...(use.value ? { environment: use.value } : { role: "ci" }),
        ...(pages.hidden ? {} : { role: "public", origins: originsIn(origins) }),
        ...binding.values(),
        name: name.value.trim() || undefined,
      }),
    );
  }
  /** @param {string} key @param {string[]} before */
  async function setOrigins(key, before) {
    const box = input(before.join(", "));
    const done = await dialog({
      title: `Origins of the key ${key}`,
      action: "Save",
      body: originsField(box),
      submit: () =>
        call("POST", `${path}?${queryOf({ key, action: "set" })}`, { origins: originsIn(box) }),
    });
    if (done) changed();
  }
  /** @param {string} key */
  function rotate(key) {
    const grace = durations(GRACE.slice(1), HOUR_S);
    return issue(
      { title: `Rotate the key ${key}?`, action: "Rotate" },
      [field("The old key expires", grace)],
      `?${queryOf({ key, action: "rotate" })}`,
      () => ({ grace_s: Number(grace.value) }),
    );
  }
  /** @param {string} key */
  async function remove(key) {
    const text = "Clients that use it are refused within a second.";
    if (await confirmRemoval(`the key ${key}`, text, `${path}?${queryOf({ key })}`))
      (note(`The key ${key} is removed.`), changed());
  }
  const rows = (project.keys ?? []).map((key) => {
    const { name, role, origins = [], expires_at_ms } = key;
    return h(
      "li",
      {},
      described(name, useOf(key), expires_at_ms && [", ", ends(expires_at_ms)]),
      mayManage(project) && [
        role === "public" &&
          rowButton("Origins…", () => setOrigins(name, origins), `Origins of the key ${name}`),
        !key.subject && rowButton("Rotate…", () => rotate(name), `Rotate the key ${name}`),
        rowButton("Remove…", () => remove(name), `Remove the key ${name}`),
      ],
    );
  });
  return listCard(
    "Keys",
    rows,
    "No keys yet. A key is all that an application or a CI job needs.",
    mayManage(project) && addButton("New key", add, "small"),
  );
}
