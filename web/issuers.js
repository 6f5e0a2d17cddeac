// Issuers, whose tokens act as keys of projects: root's card, and the fields that bind a key.
import { h, dialog, field, note } from "./dom.js";
import { call, get } from "./http.js";
import { addButton, card, hint, input, padded, rowButton, select, table } from "./parts.js";

/**
 * @typedef {{name: string, url: string, audience: string, has_token: boolean,
 *   has_fixed_keys: boolean, error?: string}} Issuer
 */

/** @type {(name: string) => string} */
const pathOf = (name) => `/v1/issuers/${encodeURIComponent(name)}`;
/** @type {() => Promise<Issuer[]>} */
export const readIssuers = async () => (await get("/v1/issuers")).issuers;

/** @type {[string, string, string, boolean?][]} The field, its label, a hint, and if it is long. */
const SETTINGS = [
  ["url", "URL", "The claim iss of its tokens"],
  ["audience", "Audience", "Tokens need this, a slash and their project. Empty: confman"],
  ["keys_url", "URL of its keys", "Empty: the one in its discovery document"],
  ["token", "Token for its keys", "Kubernetes needs one. It is never shown again."],
  ["ca", "CA", "In PEM. Empty: the system's authorities", true],
  ["keys", "Fixed keys", "A JWKS, so that nothing is fetched", true],
];

/** @param {Issuer[]} all @param {() => any} changed */
async function register(all, changed) {
  const name = input(),
    nameField = field("Name", name, "Owners use it when they bind a key."),
    boxes = SETTINGS.map(([, , , long]) => (long ? h("textarea", { rows: 2 }) : input()));
  const done = await dialog({
    title: "New issuer",
    action: "Register",
    body: [nameField, SETTINGS.map(([, label, help], i) => field(label, boxes[i], help))],
    submit() {
      if (!name.value) nameField.refuse("An issuer needs a name.");
      if (all.some((x) => x.name === name.value)) nameField.refuse(`${name.value} exists already.`);
      const given = SETTINGS.map(([key], i) => [key, boxes[i].value.trim() || undefined]);
      return call("PUT", pathOf(name.value), Object.fromEntries(given));
    },
  });
  if (done) (note(`The issuer ${done.name} is registered.`), changed());
}

/** @param {string} name @param {() => any} changed */
async function remove(name, changed) {
  const done = await dialog({
    title: `Remove the issuer ${name}?`,
    action: "Remove",
    danger: true,
    body: h("p", {}, "Its tokens stop working at once, in every project."),
    submit: () => call("DELETE", pathOf(name)),
  });
  if (done) (note(`The issuer ${name} is removed.`), changed());
}

/** @param {Issuer[]} all @param {() => any} changed */
export function issuersCard(all, changed) {
  const rows = all.map((x) => [
    h("b", {}, x.name),
    x.url,
    `${x.audience}/PROJECT`,
    x.error ?? (x.has_fixed_keys ? "fixed" : x.has_token ? "fetched with a token" : "fetched"),
    rowButton("Remove…", () => remove(x.name, changed), `Remove the issuer ${x.name}`),
  ]);
  return card(
    "Issuers",
    rows.length
      ? table("Issuers", ["Name", "URL", "Audience", "Keys", ">"], rows)
      : padded(hint("No issuers yet. With one, a pod or a CI job needs no stored key.")),
    addButton("New issuer", () => register(all, changed), "small"),
  );
}

/**
 * The fields of a new key that bind it to a subject, and the part of the request that they give.
 * @param {Issuer[]} all @param {string} project
 */
export function bindingFields(all, project) {
  const subject = input(),
    audience = hint(""),
    help = "The claim sub of the tokens, such as system:serviceaccount:shop:web",
    more = h("div", { hidden: true }, field("Subject", subject, help), audience);
  /** @type {[string, string][]} */
  const choices = [["", "A secret, shown once"]];
  for (const { name } of all) choices.push([name, `Tokens of ${name}`]);
  const issuer = select("", choices, "", (to) => {
    const chosen = all.find((x) => x.name === to);
    more.hidden = !chosen;
    audience.textContent = `The tokens need the audience ${chosen?.audience}/${project}.`;
  });
  return {
    nodes: all.length > 0 && [field("Credential", issuer), more],
    values: () => (issuer.value ? { issuer: issuer.value, subject: subject.value } : {}),
  };
}
