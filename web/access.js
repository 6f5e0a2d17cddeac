// Users, roles, and what each may do.
import { accountsCard, projectLink, roleChooser } from "./accounts.js";
import { canICard } from "./can_i.js";
import { h, button, complain, dialog, field, note, sentence } from "./dom.js";
import { createUser, giveAccess, passwordInput, rolePath, userPath } from "./grant.js";
import {
  call,
  find,
  get,
  disableAuthentication,
  enableAuthentication,
  who,
  update,
} from "./http.js";
import { issuersCard, readIssuers } from "./issuers.js";
import {
  addButton,
  banner,
  card,
  chip,
  failure,
  head,
  hint,
  iconButton,
  input,
  padded,
  redraw,
  rowButton,
  table,
} from "./parts.js";
import { mayAll } from "./rights.js";

const RIGHTS = { read: "read", write: "write", readwrite: "read, write" };
const PROGRAMS = "service:"; // users that stand for service accounts

/** @param {{name: string}} x */
const isGroup = (x) => x.name.startsWith("group:oidc"); // a group of single sign-on
const textOf = (key) => (typeof key === "string" ? key : `base64 ${key.base64}`);

/**
 * Whether a grant includes reading exactly the keys of this permission.
 * @type {(p: any, g: any) => boolean}
 */
function isReadBy(p, g) {
  const scope = `${g.environment ?? g.namespace ?? g.services}/${g.prefix}`;
  const below = (roots, rest = scope) => roots.some((x) => p.prefix === `confman/${x}/${rest}`);
  if (g.namespace !== undefined) return below(["secret"]);
  if (g.services !== undefined) return below(["service", "health", "maintenance"]);
  const segments = p.key === `confman/flagset/${g.environment}` && p.range_end === undefined;
  return segments || below(["config", "flag"]) || below(["env", "schema"], "");
}

function keysOf(p) {
  if (p.range_end === "\0") return p.key === "\0" ? "all keys" : `keys from ${textOf(p.key)} on`;
  if (p.prefix !== undefined)
    return p.prefix === "" || p.prefix === "\0" ? "all keys" : `keys ${textOf(p.prefix)}…`;
  return p.range_end === undefined
    ? `key ${textOf(p.key)}`
    : `keys ${textOf(p.key)} up to ${textOf(p.range_end)}`;
}
const placeOf = (g) =>
  g.environment ??
  (g.namespace ? `secret namespace “${g.namespace}”` : `service namespace “${g.services}”`);
const grantText = (g) =>
  `${g.prefix ? `${g.prefix}…` : "everything"} in ` + `${placeOf(g)}: ${g.verbs.join(", ")}`;
const chips = (all, none) => (all.length ? h("span", { class: "chips" }, all) : hint(none));

/** @param {import("./view.js").View} view */
export function access(view) {
  const body = h("div", { class: "stack" }),
    accounts = accountsCard(read);
  let users = [],
    roles = [],
    issuers = [];
  const give = (role) =>
    read()
      .then(() => giveAccess(users, role))
      .then(read, complain);
  view.root.append(
    head("Users and roles", "", mayAll() && addButton("Give access", give)),
    h("div", { class: "stack" }, body, canICard()),
  );
  const ask = async (options, said) => (await dialog(options)) && (note(said()), read());
  const remove = (what, text, path) =>
    !(who().authentication && /^(user|role) root$/.test(what)) &&
    rowButton(
      "Delete…",
      () =>
        ask(
          {
            title: `Delete ${what}?`,
            action: "Delete",
            danger: true,
            body: h("p", {}, text),
            submit: () => call("DELETE", path),
          },
          () => `The ${what} is deleted.`,
        ),
      `Delete ${what}`,
    );

  function addUser() {
    const name = input(),
      password = passwordInput(),
      nameField = field("Name", name),
      created = new Set();
    ask(
      {
        title: "New user",
        action: "Create",
        body: [
          nameField,
          field(
            "Password",
            password,
            "Up to 72 bytes. Without one, the user needs a certificate or single sign-on.",
          ),
        ],
        submit: () => createUser(name.value, password.value, nameField, created),
      },
      () => `The user ${name.value} is created.`,
    );
  }
  function setPassword(u) {
    const password = passwordInput(),
      box = field("Password", password, "The user's open sessions end.");
    ask(
      {
        title: `New password for ${u.name}`,
        action: "Set",
        body: box,
        submit: () =>
          call("POST", `${userPath(u.name)}?action=password`, {
            password: password.value || box.refuse("Enter a password."),
          }),
      },
      () => "The password is set.",
    );
  }
  function setRoles(u) {
    const boxes = roleChooser(roles, u.roles);
    ask(
      {
        title: `Roles of ${u.name}`,
        action: "Save",
        body: boxes,
        submit: () => update(userPath(u.name), boxes.changes()),
      },
      () => `The roles of ${u.name} are saved.`,
    );
  }
  function addRole() {
    const name = input(),
      box = field("Name", name);
    ask(
      {
        title: "New role",
        action: "Create",
        body: box,
        async submit() {
          if (!name.value) box.refuse("A role needs a name.");
          if (await find(rolePath(name.value))) box.refuse(`${name.value} exists already.`);
          return update(rolePath(name.value), { create: true });
        },
      },
      () => `The role ${name.value} is created.`,
    );
  }
  function switchSignIn(on) {
    const password = passwordInput(),
      box = field(on ? "New password for root" : "Your password", password),
      word = on ? "on" : "off";
    ask(
      {
        title: `Turn ${word} sign-in?`,
        action: `Turn ${word}`,
        danger: !on,
        body: [
          h(
            "p",
            {},
            on
              ? "All users and applications must then authenticate. " +
                  "You are signed in as root, who can do everything."
              : "Anyone who can reach this address can then change everything.",
          ),
          box,
        ],
        submit: () =>
          (on ? enableAuthentication : disableAuthentication)(
            password.value || box.refuse("Enter a password."),
          ),
      },
      () => `Sign-in is ${word}.`,
    );
  }
  function rights(r) {
    const path = rolePath(r.name);
    // A grant may still need to read the same keys.
    const removable = (p) =>
      p.right === "readwrite" && r.grants.some((g) => isReadBy(p, g))
        ? { ...p, right: "write" }
        : p;
    async function remove(revoke) {
      const { grants, permissions } = await get(path);
      const { warning, version } = await revoke();
      // The version keeps this from undoing what somebody else has changed since.
      const restore = () =>
        call("PUT", path, { grants, permissions, version }).then(read, async (e) => {
          if (e.status !== 412) throw e;
          await read();
          throw new Error(`Somebody changed ${r.name} meanwhile. Check its permissions.`);
        });
      note(`The permission is removed from ${r.name}.`, ["Undo", restore]);
      if (warning) complain(new Error(sentence(warning)));
      read();
    }
    const right = (text, revoke) =>
      chip([
        text,
        iconButton("close", `Remove ${text} from ${r.name}`, () => remove(revoke).catch(complain)),
      ]);
    return chips(
      [
        ...r.grants.map((g) => right(grantText(g), () => call("POST", `${path}?action=revoke`, g))),
        ...r.permissions.map((p) =>
          right(`${keysOf(p)}: ${RIGHTS[p.right]}`, () =>
            update(path, { remove_permissions: [removable(p)] }),
          ),
        ),
      ],
      "No permissions",
    );
  }
  /** @param {{name: string, disabled?: boolean}} u @param {string} verb */
  const setDisabled = (u, verb) =>
    ask(
      {
        title: `${verb} user ${u.name}?`,
        action: verb,
        danger: !u.disabled,
        body: h(
          "p",
          {},
          u.disabled
            ? "They can sign in again. Their earlier sessions and approvals stay ended."
            : "Their sessions, tokens and open approvals end at once, and they cannot sign in.",
        ),
        submit: () => update(userPath(u.name), { disabled: !u.disabled }),
      },
      () => `The user ${u.name} is ${verb.toLowerCase()}d.`,
    );
  /** @param {{name: string, disabled?: boolean}} u */
  function disableButton(u) {
    const verb = u.disabled ? "Enable" : "Disable";
    return rowButton(`${verb}…`, () => setDisabled(u, verb), `${verb} user ${u.name}`);
  }
  const userRow = (u) => [
    h("span", { class: "line" }, h("b", {}, u.name), u.disabled && chip("disabled")),
    chips(
      u.roles.map((r) => chip(r)),
      "No role",
    ),
    [
      rowButton("Roles…", () => setRoles(u), `Roles of ${u.name}`),
      !isGroup(u) && [
        rowButton("Password…", () => setPassword(u), `Password of ${u.name}`),
        u.name !== "root" && disableButton(u),
      ],
      remove(
        `user ${u.name}`,
        /^oidc(-[^:]+)?:/.test(u.name)
          ? "Their sessions and approvals end at once, and they cannot sign in again."
          : "Their sessions and approvals end at once.",
        userPath(u.name),
      ),
    ],
  ];
  const roleRow = (r) => [
    h("b", {}, r.name),
    r.name === "root" ? hint("Everything") : rights(r),
    [
      r.name === "root"
        ? null
        : rowButton("Add permissions…", () => give(r.name), `Add permissions to ${r.name}`),
      remove(`role ${r.name}`, "Its users lose these permissions.", rolePath(r.name)),
    ],
  ];
  // A project has six roles or more, so they share one row.
  const projectRow = ([project, all]) => [
    h("b", {}, `…@${project}`),
    h(
      "span",
      { class: "line" },
      chip("project roles", "accent"),
      hint(all.map((r) => r.name.slice(0, r.name.lastIndexOf("@"))).join(", ")),
    ),
    projectLink(project),
  ];
  const roleRows = () => [
    ...roles.filter((r) => !r.project && !isGroup(r)).map(roleRow),
    ...[...Map.groupBy(roles, (r) => r.project)].filter(([project]) => project).map(projectRow),
  ];

  async function read() {
    const on = who().authentication;
    try {
      if (mayAll())
        [{ users }, { roles }, issuers] = await Promise.all([
          get("/v1/users"),
          get("/v1/roles"),
          readIssuers(),
        ]);
      users = users.filter((x) => !x.name.startsWith(PROGRAMS));
      await accounts.read(roles);
      redraw(
        body,
        !mayAll()
          ? hint("Only the role root can see users and roles.")
          : [
              on
                ? h(
                    "p",
                    { class: "line hint" },
                    `Sign-in is on. You are ${who().user}.`,
                    rowButton("Turn off sign-in…", () => switchSignIn(false)),
                  )
                : banner(
                    "warn",
                    "Sign-in is off: anyone who can reach this address can change everything.",
                    button("Turn on…", () => switchSignIn(true)),
                  ),
              card(
                "Users",
                users.length
                  ? table("Users", ["Name", "Roles", ">"], users.map(userRow))
                  : padded(hint("No users yet. A user is a person who signs in.")),
                addButton("New user", addUser, "small"),
              ),
              card(
                "Roles",
                roles.length
                  ? table("Roles", ["Name", "Permissions", ">"], roleRows())
                  : padded(hint("No roles yet. A role is a set of permissions that users share.")),
                addButton("New role", addRole, "small"),
              ),
            ],
        accounts,
        mayAll() && issuersCard(issuers, read),
      );
    } catch (e) {
      redraw(body, card("", failure(e, "the users and roles", read)));
    }
  }
  read();
  if (view.get("do") && mayAll()) (view.set({ do: "" }), addUser());
}
