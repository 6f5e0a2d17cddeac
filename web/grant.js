// The dialog that grants a user or a role permissions on a prefix.
import { h, dialog, field, note, refill } from "./dom.js";
import { environments } from "./environments.js";
import { acceptRepeated, call, find, get, update } from "./http.js";
import { checkbox, hint, input, select } from "./parts.js";
import { chainOf } from "./store.js";

const PASSWORD_BYTES_MAX = 72;
/** @type {import("./parts.js").Choice[]} */
const KINDS = [
  ["environment", "Configs and flags"],
  ["namespace", "Secrets"],
  ["services", "Services"],
];
/** @type {Record<string, import("./parts.js").Choice[]>} */
const VERBS = {
  environment: [
    ["read", "Read"],
    ["propose", "Read and propose"],
    ["approve", "Read, propose and approve"],
    ["publish", "Read, propose and publish drafts"],
    ["write", "Read and change"],
    ["put", "Read and set, but not delete"],
    ["delete", "Read and delete"],
    ["admin", "Manage schemas, segments and the parent"],
    ["override", "Override guards that refuse raw writes"],
  ],
  namespace: [
    ["reveal", "Read"],
    ["write", "Read and change"],
    ["admin", "Replace the encryption key"],
  ],
  services: [
    ["read", "Look up"],
    ["write", "Look up and register"],
  ],
};

/** @type {(name: string) => string} */
export const userPath = (name) => `/v1/users/${encodeURIComponent(name)}`;
/** @type {(name: string) => string} */
export const rolePath = (name) => `/v1/roles/${encodeURIComponent(name)}`;

/**
 * `created` holds the paths that the open dialog has created, so that it can retry after a failure.
 * @type {(name: string, password: string, nameField: any, created: Set<string>) => Promise<any>}
 */
export const createUser = async (name, password, nameField, created) => {
  if (!name) nameField.refuse("A user needs a name.");
  // The user is created by one request and gets the password by a second, which must not fail.
  if (new Blob([password]).size > PASSWORD_BYTES_MAX)
    throw new Error(`The password is longer than ${PASSWORD_BYTES_MAX} bytes. Shorten it.`);
  if (!(await find(userPath(name)))) await update(userPath(name), { create: true });
  else if (!created.has(userPath(name))) nameField.refuse(`${name} exists already.`);
  created.add(userPath(name));
  if (password)
    await call("POST", `${userPath(name)}?action=password`, { password }).catch(acceptRepeated);
  return { name, roles: [] };
};
export const passwordInput = () => input("", { type: "password", autocomplete: "new-password" });

/** @type {(role: string) => Promise<string[]>} */
const holdersOf = async (role) =>
  (await get("/v1/users")).users.flatMap((/** @type {any} */ u) =>
    u.roles.includes(role) ? u.name : [],
  );

/**
 * If no role is given, the dialog prompts for a user, and puts the permissions into a role for that
 * user.
 * @param {any[]} users @param {string} [role]
 */
export async function giveAccess(users, role) {
  const known = await environments(),
    names = known.map((x) => x.name);
  const name = input(),
    password = passwordInput(),
    nameField = field("Name", name);
  const fresh = h("div", { class: "fields" }, nameField, field("Password", password));
  const user = select(
    "",
    [["", "A new user"], ...users.map((u) => u.name).filter((x) => x !== "root")],
    "",
    (to) => (fresh.hidden = Boolean(to)),
  );
  const userField = field("User", user);
  const kind = select("", KINDS, "", arrange),
    environment = select("", names, names[names.length - 1], inheritance);
  const namespace = input(),
    prefix = input(),
    [place, verbs, inherits] = [0, 1, 2].map(() => h("div", { class: "group" }));
  let verb = select("", [], ""),
    withParents = true;
  const parents = () =>
    kind.value === "environment" ? chainOf(known, environment.value).slice(1) : [];
  function inheritance() {
    refill(
      inherits,
      parents().length > 0 &&
        checkbox(
          `Also read what it inherits from ${parents().join(", ")}`,
          withParents,
          (on) => (withParents = on),
        ),
    );
  }
  function arrange() {
    namespace.value = kind.value === "namespace" ? "secret" : "default";
    refill(
      place,
      kind.value === "environment"
        ? field("Environment", environment)
        : field("Namespace", namespace),
    );
    refill(verbs, field("Permissions", (verb = select("", VERBS[kind.value], ""))));
    inheritance();
  }
  arrange();
  const created = new Set();
  return dialog({
    title: role ? `Add permissions to ${role}` : "Give access",
    action: role ? "Add" : "Give access",
    body: [
      !role && [userField, fresh],
      h("div", { class: "fields" }, field("To", kind), place),
      field("Prefix", prefix, "Such as checkout/. Leave it empty for everything."),
      verbs,
      inherits,
      !role && hint("The permissions are added to a role named after the user."),
    ],
    async submit() {
      const target = role || `user-${user.value || name.value}`,
        where = kind.value === "environment" ? environment.value : namespace.value;
      const exists = await find(rolePath(target));
      if (exists && !role) {
        const holders = await holdersOf(target),
          others = holders.filter((x) => x !== (user.value || name.value));
        if (others.length)
          userField.refuse(
            `${others.join(", ")} would get this access through the role ${target}. ` +
              "If you want that, add the permissions to the role.",
          );
        if (!holders.length && !created.has(rolePath(target)))
          userField.refuse(
            `The role ${target} exists already, and may allow more. Delete or assign it first.`,
          );
      }
      const person =
        !role &&
        (users.find((u) => u.name === user.value) ||
          (await createUser(name.value, password.value, nameField, created)));
      if (!exists) {
        await update(rolePath(target), { create: true }).catch(acceptRepeated);
        created.add(rolePath(target));
      }
      // The role is assigned first, so that a refused grant leaves no unassigned role behind.
      if (person)
        await update(userPath(person.name), { add_roles: [target] }).catch(acceptRepeated);
      for (const [at, right] of [
        [where, verb.value],
        ...(withParents ? parents() : []).map((x) => [x, "read"]),
      ])
        await call("POST", `${rolePath(target)}?action=grant`, {
          [kind.value]: at,
          prefix: prefix.value,
          verbs: [right],
        }).catch(acceptRepeated);
      note(`${role || person.name} has access to ${prefix.value || "everything"} in ${where}.`);
    },
  });
}
