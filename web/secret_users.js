// Lists the configs that refer to a secret. The configs are loaded when the first secret in a view
// is opened.
import { h, count } from "./dom.js";
import { environments } from "./environments.js";
import { hint, link, update } from "./parts.js";
import { Store } from "./store.js";
import { address } from "./view.js";

const ENVIRONMENTS_MAX = 16;
const SHOWN_MAX = 50;
const REFERENCE = /\$\$\{|\$\{secret:([^#}]*)[^}]*\}/g; // "$${" is an escape, not a reference

/** @type {(value: any, name: string) => boolean} */
const refersTo = (value, name) =>
  typeof value === "string"
    ? [...value.matchAll(REFERENCE)].some((x) => x[1] === name)
    : Object.values(value ?? {}).some((x) => refersTo(x, name));

/** @type {(config: any) => HTMLElement} */
const row = ({ key, environment }) =>
  h(
    "li",
    {},
    link(key, address("configs", { key, environment }), "cut"),
    hint(`in ${environment}`),
  );

/**
 * Returns a function that takes a secret's NAMESPACE/PATH and returns the live list of configs.
 * @param {import("./view.js").View} view
 */
export function secretUsers(view) {
  const node = h("div", { class: "group" });
  /** @type {Store | undefined} */
  let store;
  /** @type {string[]} */
  let names = [];
  let secret = "",
    started = false,
    skipped = false;

  function draw() {
    /** @type {any[] | undefined} */
    const all = store?.follow(names);
    if (!all || all.some((x) => x.loading)) return update(node, hint("Searching the configs…"));
    // A reference with @env leads here only from the value that the folder's environment reads.
    const [namespace, folder, ...rest] = secret.split("/"),
      relative = [namespace, "@env", ...rest].join("/");
    /** @type {(config: any) => boolean} */
    const uses = (c) =>
      refersTo(c.value, secret) || (refersTo(c.value, relative) && store?.at(c.key, folder) === c);
    const found = all.flatMap((x) => [...x.items.values()].filter(uses));
    const partial = skipped || all.some((x) => x.more || (x.error && x.error.status !== 403));
    update(
      node,
      found.length > 0 && h("ul", { class: "card rows" }, found.slice(0, SHOWN_MAX).map(row)),
      found.length > SHOWN_MAX && hint(`and ${count(found.length - SHOWN_MAX)} more`),
      hint(
        partial
          ? "Not all configs could be searched."
          : `No ${found.length ? "other " : ""}config that you can read refers to it.`,
        " Applications may also read it directly.",
      ),
    );
  }
  async function start() {
    started = true;
    /** @type {any[]} */
    const known = await environments().catch(() => []);
    if (view.closed) return;
    store = new Store(view, "config", known, draw);
    names = known.slice(0, ENVIRONMENTS_MAX).map((x) => x.name);
    skipped = !known.length || known.length > names.length;
    draw();
  }
  return (/** @type {string} */ name) => {
    secret = name;
    if (!started) start();
    draw();
    return node;
  };
}
