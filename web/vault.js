// The Vault view: ACL policies, which can be edited here, the mounts and the static roles.
import { h, dialog, field, note, complain, plural } from "./dom.js";
import { call } from "./http.js";
import {
  head,
  card,
  table,
  failure,
  update,
  input,
  addButton,
  rowButton,
  link,
  cut,
} from "./parts.js";
import { staticRoles } from "./rotations.js";
import { mayBelow } from "./rights.js";
import { address } from "./view.js";

const EXAMPLE = 'path "secret/data/shop/*" {\n  capabilities = ["read"]\n}\n';

/**
 * Calls Vault's sys API and returns the "data" field of the response.
 * @type {(method: string, path: string, body?: any) => Promise<any>}
 */
const ask = (method, path, body) =>
  call(method, `/v1/vault/sys/${path}`, body).then((answer) => answer?.data);

/** @type {(name: string) => string} */
const policyPath = (name) => `policies/acl/${encodeURIComponent(name)}`;

/** @type {(name: string) => Promise<any>} */
const edit = async (name) => {
  const called = input(name, { autofocus: true }),
    text = h("textarea", { rows: 14, class: "mono", spellcheck: "false" });
  const nameField = field("Name", called, "It also applies to users who have a role of this name.");
  const stored = async () => (await ask("GET", policyPath(name))).policy;
  const before = name ? await stored() : EXAMPLE;
  text.value = before;
  return dialog({
    title: name ? `Policy ${name}` : "New policy",
    wide: true,
    body: [name ? null : nameField, field("Rules", text, "In HCL or JSON. They apply at once.")],
    action: "Save",
    submit: async () => {
      const chosen = name || called.value.trim().toLowerCase();
      if (!chosen) nameField.refuse("Give the policy a name.");
      if (!name && (await ask("GET", "policy")).keys.includes(chosen))
        nameField.refuse("There is a policy of this name.");
      // Vault's API has no conditional write for policies.
      if (name && (await stored()) !== before)
        throw new Error("Somebody changed this policy meanwhile. Copy your text and reopen it.");
      await ask("PUT", policyPath(chosen), { policy: text.value });
      note(`The policy ${chosen} is saved.`);
    },
  });
};

/** @type {(name: string) => Promise<any>} */
const remove = (name) =>
  dialog({
    title: `Delete the policy ${name}?`,
    body: h("p", {}, "Its grants end at once. Its deny rules still apply. This cannot be undone."),
    action: "Delete",
    danger: true,
    submit: () => ask("DELETE", policyPath(name)),
  });

/** @type {(title: string, all: Record<string, any>) => HTMLElement} */
const mounts = (title, all) => {
  const rows = Object.keys(all)
    .sort()
    .map((path) => {
      const { type, options, description, confman_namespace: moved } = all[path];
      if (type !== "kv") return [cut(path, "mono"), type, description];
      const secrets = address("secrets", { namespace: moved ?? path.slice(0, -1) });
      return [link(path, secrets, "mono"), `kv, version ${options?.version ?? 1}`, description];
    });
  return card(title, table(title, ["Path", "Type", "Description"], rows));
};

/** @param {import("./view.js").View} view */
export function vault(view) {
  const body = h("div", { class: "stack" }),
    summary = h("span", {});
  /** @type {(name: string) => Promise<any>} */
  const change = (name) => edit(name).then(read, complain);
  /** @type {(name: string) => any[]} */
  const row = (name) => [
    cut(name, "mono"),
    [
      rowButton("Edit…", () => change(name), `Edit ${name}`),
      name === "default"
        ? null
        : rowButton("Delete…", () => remove(name).then(read), `Delete ${name}`),
    ],
  ];

  async function read() {
    try {
      const [policies, engines, methods] = await Promise.all(
        ["policy", "mounts", "auth"].map((path) => ask("GET", path)),
      );
      const roles = await staticRoles();
      /** @type {string[]} */
      const names = policies.keys;
      const rows = names.filter((name) => name !== "root").map(row);
      summary.textContent = plural(rows.length, "policy", "policies");
      update(
        body,
        card("Policies", table("Policies", ["Name", ">"], rows)),
        h(
          "div",
          { class: "pair" },
          mounts("Secrets engines", engines),
          mounts("Auth methods", methods),
        ),
        ...(roles ? [roles] : []),
      );
    } catch (e) {
      update(body, card("", failure(e, "Vault's policies and mounts")));
    }
  }

  view.root.append(
    head(
      "Vault policies and mounts",
      summary,
      mayBelow("write", "confman/policy/") && addButton("New policy", () => change("")),
    ),
    body,
  );
  view.every(5000, read);
}
