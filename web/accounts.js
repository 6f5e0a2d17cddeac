// Service accounts: programs that sign in with a key.
import { h, complain, copyButton, dialog, field, note } from "./dom.js";
import { call, find, get, update } from "./http.js";
import {
  addButton,
  card,
  checkbox,
  chip,
  hint,
  iconButton,
  input,
  line,
  link,
  padded,
  redraw,
  rowButton,
  select,
  table,
} from "./parts.js";
import { mayAll } from "./rights.js";
import { address } from "./view.js";

const DAY_S = 86400;
export const LASTS = [
  [30 * DAY_S, "30 days"],
  [90 * DAY_S, "90 days"],
  [365 * DAY_S, "a year"],
  [0, "until it is revoked"],
];
export const GRACE = [
  ["", "as planned"],
  [0, "at once"],
  [3600, "in an hour"],
  [DAY_S, "in a day"],
  [7 * DAY_S, "in a week"],
];

const pathOf = (name, query = "") =>
  `/v1/service-accounts/${encodeURIComponent(name)}${query && `?${query}`}`;

/** The link that a project's roles, keys and guard have in place of buttons. */
export const projectLink = (project) =>
  link(`Project ${project}`, address("project", { project }), "button quiet small");

/**
 * Checkboxes of roles, except those of projects. changes() returns only what the user has changed,
 * because `has` may be out of date.
 */
export function roleChooser(roles, has) {
  const chosen = new Set(has);
  const names = new Set([...roles.map((r) => r.name), ...has]);
  for (const r of roles) if (r.project) names.delete(r.name);
  const boxes = [...names].map((x) =>
    checkbox(x, chosen.has(x), (on) => (on ? chosen.add(x) : chosen.delete(x))),
  );
  const node = h(
    "fieldset",
    {},
    h("legend", {}, "Roles"),
    boxes.length ? boxes : hint("There are no roles yet."),
  );
  const changes = () => ({
    add_roles: [...chosen].filter((x) => !has.includes(x)),
    remove_roles: has.filter((x) => !chosen.has(x)),
  });
  return Object.assign(node, { changes });
}

const iso = (ms) => new Date(ms).toISOString();
export function ends(ms) {
  if (!ms) return "never expires";
  const days = Math.ceil((ms - Date.now()) / (DAY_S * 1000));
  const words =
    days <= 0 ? "has expired" : days === 1 ? "expires within a day" : `expires in ${days} days`;
  return h("time", { datetime: iso(ms), title: new Date(ms).toLocaleString() }, words);
}

export const told = (name, key, isPublic = false) =>
  dialog({
    title: `The new key of ${name}`,
    wide: true,
    cancel: "I have saved it",
    once: true,
    body: [
      h("p", {}, "It is shown only now. The server stores just a hash of it."),
      h(
        "div",
        { class: "with shown-once" },
        h("pre", { class: "grow" }, key),
        copyButton(key, "The key"),
      ),
      h(
        "p",
        { class: "hint" },
        isPublic ? "It is safe in a page, and sees only public flags:" : "Use it like a token:",
      ),
      h(
        "pre",
        {},
        `curl -H "Authorization: Bearer $KEY" ${isPublic ? "-X POST " : ""}${location.origin}` +
          (isPublic ? "/ofrep/v1/evaluate/flags" : "/v1/me"),
      ),
    ],
  });

// The card; changed() is told after each change.
export function accountsCard(changed) {
  const node = h("div");

  async function make(roles) {
    const name = input(),
      nameField = field("Name", name, "It acts as the user service:NAME."),
      boxes = roleChooser(roles, []);
    const done = await dialog({
      title: "New service account",
      action: "Create",
      body: [nameField, boxes],
      submit: async () => {
        if (!name.value) nameField.refuse("A service account needs a name.");
        if (await find(pathOf(name.value))) nameField.refuse(`${name.value} exists already.`);
        await update(pathOf(name.value), { create: true, ...boxes.changes() });
      },
    });
    if (done) (note(`${name.value} is created. Give it a key next.`), changed());
  }
  async function setRoles(a, roles) {
    const boxes = roleChooser(roles, a.roles);
    const done = await dialog({
      title: `Roles of ${a.name}`,
      action: "Save",
      body: boxes,
      submit: () => update(pathOf(a.name), boxes.changes()),
    });
    if (done) (note(`The roles of ${a.name} are saved.`), changed());
  }
  async function key(a) {
    const ttl = select("", LASTS, 90 * DAY_S),
      grace = select("", GRACE, "");
    const made = await dialog({
      title: `A new key for ${a.name}`,
      action: "Create key",
      body: [field("Valid for", ttl), a.keys.length ? field("Older keys expire", grace) : null],
      submit: () => {
        const rotates = a.keys.length > 0 && grace.value !== "";
        return call("POST", pathOf(a.name, `action=${rotates ? "rotate" : "key"}`), {
          ttl_s: Number(ttl.value),
          ...(rotates ? { grace_s: Number(grace.value) } : {}),
        });
      },
    });
    if (!made) return;
    changed();
    await told(a.name, made.key);
  }
  const ask = async (options, words) => {
    if (await dialog({ danger: true, ...options })) (note(words), changed());
  };
  const revoke = (a, id) =>
    ask(
      {
        title: `Revoke key ${id} of ${a.name}?`,
        action: "Revoke",
        body: h("p", {}, "Clients that use it are refused within a second."),
        submit: () => call("DELETE", pathOf(a.name, `key=${id}`)),
      },
      `Key ${id} is revoked.`,
    );
  const remove = (a) =>
    ask(
      {
        title: `Delete ${a.name}?`,
        action: "Delete",
        body: h("p", {}, "Its keys stop working, and its user is deleted."),
        submit: () => call("DELETE", pathOf(a.name)),
      },
      `${a.name} is deleted.`,
    );
  async function turn(a) {
    try {
      await update(pathOf(a.name), { disabled: !a.disabled });
      note(a.disabled ? `${a.name} is enabled.` : `${a.name} is disabled.`);
    } catch (e) {
      complain(e);
    }
    changed();
  }
  const keyChip = (a, k, fixed) =>
    chip([
      h("code", {}, k.id),
      ends(k.expires_at_ms),
      !fixed && iconButton("close", `Revoke key ${k.id} of ${a.name}`, () => revoke(a, k.id)),
    ]);
  const row = (a, roles, project) => [
    line(
      h("b", {}, a.name),
      project && chip("project key", "accent"),
      a.disabled && chip("disabled", "warn"),
    ),
    a.roles.join(", ") || hint("No role"),
    a.keys.length
      ? h(
          "span",
          { class: "chips" },
          a.keys.map((k) => keyChip(a, k, project || !mayAll())),
        )
      : hint("No key"),
    mayAll() && [
      !project && rowButton("New key…", () => key(a), `New key for ${a.name}`),
      rowButton("Roles…", () => setRoles(a, roles), `Roles of ${a.name}`),
      project
        ? projectLink(project)
        : [
            rowButton(a.disabled ? "Enable" : "Disable", () => turn(a)),
            rowButton("Delete…", () => remove(a), `Delete service account ${a.name}`),
          ],
    ],
  ];

  node.read = async (roles) => {
    const { service_accounts: all } = await get("/v1/service-accounts").catch((e) =>
      e.status === 403 ? {} : Promise.reject(e),
    );
    if (!all) return redraw(node);
    const owners = new Map(roles.map((r) => [r.name, r.project]));
    const projectOf = (a) =>
      a.roles.map((x) => owners.get(x)).find((x) => x && a.name.startsWith(`${x}--`));
    redraw(
      node,
      card(
        "Service accounts",
        all.length
          ? table(
              "Service accounts",
              ["Name", "Roles", "Keys", ">"],
              all.map((a) => row(a, roles, projectOf(a))),
            )
          : padded(hint("No service accounts yet. Applications use them to sign in.")),
        mayAll() && addButton("New service account", () => make(roles), "small"),
      ),
    );
  };
  return node;
}
