// The form that writes a secret or a new version of it. It never loads the values that it keeps.
import { h, dialog, field, note } from "./dom.js";
import { call, get, queryOf } from "./http.js";
import { addButton, hint, iconButton, input, rowButton } from "./parts.js";
import { escapePath } from "./store.js";
import { parse, syntaxFaults } from "./value.js";

const RANDOM_BYTES = 24;

/** @type {(path: string, query: object) => string} */
export const secretUrl = (path, query) => `/v1/secrets/${escapePath(path)}?${queryOf(query)}`;
/** @type {(text: string) => boolean} */
const isPadded = (text) => text !== text.trim();
/** @type {(x: any) => boolean} */
const isObject = (x) => x instanceof Object && !Array.isArray(x);
/** @type {(x: any) => boolean} */
const hasNull = (x) => x === null || (isObject(x) && Object.values(x).some(hasNull));
const randomText = () =>
  btoa(String.fromCharCode(...crypto.getRandomValues(new Uint8Array(RANDOM_BYTES))))
    .replace(/\+/g, "-")
    .replace(/\//g, "_");

/**
 * Returns the merge patch (RFC 7396) that replaces a value of this shape by `next`. A field that is
 * undefined in `next` keeps its value.
 * @type {(shape: any, next: any) => any}
 */
const patchOf = (shape, next) =>
  isObject(shape) && isObject(next)
    ? Object.fromEntries([
        ...Object.keys(shape).map((name) => [name, null]),
        ...Object.entries(next).map(([name, x]) => [name, patchOf(shape[name], x)]),
      ])
    : next;

/**
 * The inputs of one field. A stored field that is left empty keeps its value.
 * @param {string} [oldName] @param {any} [type] the name of a JSON type, or an object of those
 */
function fieldRow(oldName, type = "string") {
  const name = input(oldName),
    old = oldName !== undefined,
    isJson = type !== "string" && type !== "null";
  const value = h("textarea", {
    rows: "1",
    class: "mono",
    spellcheck: "false",
    autocomplete: "off",
    placeholder: old && "unchanged",
    "aria-label": old && `Value of ${oldName}`,
  });
  const nameField = field("Name", name),
    valueField = field("Value", value, isJson ? "As JSON" : "");
  function entered() {
    if (old && !value.value && name.value && name.value !== oldName)
      valueField.refuse("To rename a field, enter its value again.");
    if (old && !value.value) return undefined;
    if (!isJson) return value.value;
    if (syntaxFaults("json", value.value).length)
      valueField.refuse("This is not JSON. To store text, put it in double quotes.");
    if (hasNull(parse(value.value))) valueField.refuse("Leave out what is null.");
    return parse(value.value);
  }
  function generate() {
    value.value = randomText();
    value.dispatchEvent(new Event("input", { bubbles: true }));
  }
  /** @type {HTMLElement} */
  const node = h(
    "div",
    { class: "secret-field" },
    nameField,
    valueField,
    h(
      "span",
      { class: "with" },
      rowButton("Generate", generate, `Generate ${oldName ?? "a value"}`),
      iconButton("close", `Remove ${oldName ?? "this field"}`, () => node.remove()),
    ),
  );
  return Object.assign(node, { nameField, oldName, entry: () => [name.value, entered()] });
}

/** @param {any} rows the elements that fieldRow has made */
function dataOf(rows) {
  const data = new Map();
  for (const row of rows) {
    const [key, value] = row.entry();
    if (!key && value !== "") row.nameField.refuse("This value needs a name.");
    if (key !== row.oldName && isPadded(key))
      row.nameField.refuse("Remove the spaces at the start or end of the name.");
    if (data.has(key)) row.nameField.refuse(`${key} appears twice.`);
    if (key) data.set(key, value);
  }
  if (!data.size) throw new Error("A secret needs at least one field.");
  return Object.fromEntries(data);
}

/**
 * Resolves with the server's response, or undefined if the form is cancelled.
 * @param {object} of
 * @param {string} of.namespace
 * @param {string} [of.path] of an existing secret
 * @param {number} [of.version] its current version
 * @param {Record<string, any>} [of.fields] the types of that version's fields, unless it is deleted
 * @param {HTMLSelectElement | null} [of.folder] selects the environment of a project's new secret
 * @param {boolean} [of.proposes] makes a draft
 */
export async function writeSecret({ namespace, path, version = 0, fields, folder, proposes }) {
  const name = input(path, { autofocus: true }),
    full = () => (folder ? `${folder.value}/` : "") + name.value,
    nameField = field("Path", name, "Slashes group secrets, as in db/main.");
  const rows = h(
    "div",
    { class: "group" },
    Object.entries(fields ?? {}).map(([key, type]) => fieldRow(key, type)),
  );
  const add = () => rows.appendChild(fieldRow()).querySelector("input")?.focus();
  if (!rows.firstChild) add();
  let unanswered = false; // Idempotency keys expire, and cover only what regions share.

  async function conflict() {
    const cause = unanswered ? ", perhaps from your earlier attempt" : "";
    if (!version) nameField.refuse(`${full()} exists already${cause}.`);
    version = (await get(secretUrl(full(), { namespace, metadata: true }))).current_version;
    throw new Error(
      `Version ${version} was stored meanwhile${cause}. Store again to write your values over it.`,
    );
  }
  function submit() {
    if (!name.value || name.value.endsWith("/")) nameField.refuse("A secret needs a path.");
    // Lists do not show such spaces. Names that are already stored may keep them.
    if (!version && name.value.split("/").some(isPadded))
      nameField.refuse("Remove the spaces at the start or end of the path, or next to a slash.");
    const data = patchOf(fields, dataOf(rows.children));
    if (proposes)
      return call("POST", "/v1/txn?as=draft", [{ kind: "secret", namespace, path: full(), data }]);
    const url = secretUrl(full(), { namespace, version, action: fields && "patch" });
    return call(fields ? "POST" : "PUT", url, { data }).catch((e) => {
      if (!e.status || e.status >= 500) unanswered = true;
      return e.status === 412 ? conflict() : Promise.reject(e);
    });
  }
  const advice = fields
    ? "Fields that you leave empty keep their value."
    : `Version ${version} is deleted or destroyed. Enter all fields, or roll back first.`;
  const done = await dialog({
    title: proposes ? "Propose a secret" : version ? `New version of ${path}` : "New secret",
    action: proposes ? "Propose" : "Store",
    wide: true,
    body: [
      version
        ? hint(advice)
        : h("div", { class: "fields" }, nameField, folder && field("Environment", folder)),
      proposes && hint("It replaces all fields of an existing secret. Reviewers see their names."),
      rows,
      addButton("Field", add, "small"),
    ],
    submit,
  });
  const warning = done?.warning ? ` Warning: ${done.warning}.` : "";
  if (done && proposes) note(`Draft ${done.id} is proposed.${warning}`);
  else if (done) note(`${done.path} is stored as version ${done.version}.${warning}`);
  return done;
}
