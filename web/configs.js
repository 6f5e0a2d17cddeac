// Configs: a tree of prefixes, and a grid with a column for each environment.
import { Comparison, tally } from "./compare.js";
import { configDrawer, createConfig } from "./config_editor.js";
import {
  h,
  button,
  complain,
  count,
  dialog,
  field,
  icon,
  menu,
  orStay,
  plural,
  refill,
} from "./dom.js";
import { currentEnvironment, environments, manageEntry } from "./environments.js";
import { marked, wrapped } from "./list.js";
import {
  addButton,
  cut,
  empty,
  head,
  hint,
  phone,
  rowButton,
  select,
  toggle,
  update,
} from "./parts.js";
import { promote } from "./promote.js";
import { isProduction, publishNow, review } from "./publish.js";
import { canConfig, canConfigs } from "./rights.js";
import { rollback } from "./rollback.js";
import { labelOf, prefixesOf, shortEnvironment, titleIn } from "./scope.js";
import { downloadDocument, exportFile, importFile } from "./transfer.js";
import { TYPES, previewOf, syntaxFaults, textOf, valueEditor, valueOf } from "./value.js";
import { address } from "./view.js";

const FOLDERS_MAX = 200; // shown below one prefix

const sortKeyOf = (item) => item && (item.type === "number" ? Number : String)(previewOf(item));

// The folders below a prefix. Those on the way to the chosen one are open.
function folders(view, keys, prefix, isPartial) {
  const chosen = view.get("prefix"),
    below = new Map();
  for (const key of keys) {
    const folder = key.slice(0, key.indexOf("/", prefix.length) + 1);
    if (folder) below.has(folder) ? below.get(folder).push(key) : below.set(folder, [key]);
  }
  return (
    below.size > 0 &&
    h(
      "ul",
      {},
      [...below].slice(0, FOLDERS_MAX).map(([folder, inside]) => {
        const open = chosen.startsWith(folder),
          deep = inside.some((key) => key.includes("/", folder.length));
        return h(
          "li",
          {},
          folderButton(
            view,
            folder,
            folder.slice(prefix.length),
            tally(inside.length, isPartial(folder)),
            deep && (open ? "down" : "right"),
          ),
          open && folders(view, inside, folder, isPartial),
        );
      }),
      below.size > FOLDERS_MAX &&
        h("li", { class: "hint" }, `${count(below.size - FOLDERS_MAX)} more: use the search`),
    )
  );
}
const folderButton = (view, prefix, text, n, sign) =>
  button([icon(sign), cut(text, "grow"), n], () => view.go({ prefix }), {
    class: "quiet",
    "aria-current": prefix === view.get("prefix") && "true",
  });

/**
 * Asks for one value for several configs, and reviews that as one change.
 * @param {import("./publish.js").Item[]} items what the user saw when they chose the action
 * @param {string} usual the type that is chosen at first
 */
function setValue(items, usual) {
  const seen = items.map((x) => x.from ?? x.inherited).filter(Boolean),
    texts = new Set(seen.map(textOf));
  let editor = valueEditor(usual, texts.size === 1 ? [...texts][0] : "", () => {});
  const place = h("div", {}, editor.node),
    type = select("", TYPES, usual, (to) =>
      refill(place, (editor = valueEditor(to, editor.text(), () => {})).node),
    );
  return dialog({
    title: `Set ${plural(items.length, "config")} in ${shortEnvironment(items[0].environment)}`,
    action: "Review",
    body: [place, field("Type", type)],
    submit() {
      const faults = syntaxFaults(type.value, editor.text());
      editor.faults(faults);
      if (faults.length) return orStay(null);
      const to = valueOf(type.value, editor.text());
      return orStay(review({ items: items.map((x) => ({ ...x, to })) }));
    },
  });
}

/** @param {import("./view.js").View} view */
export async function configs(view) {
  const known = await environments(view.get("environment"));
  if (view.closed) return;
  const tree = h("nav", { class: "tree wide-only", "aria-label": "Prefixes" });
  const current = () => currentEnvironment(view, grid.shown);
  const [root] = prefixesOf(view.project, "config"),
    prefix = () => view.get("prefix") || root;
  let drawer = null;
  const grid = new Comparison(view, known, {
    kind: "config",
    filters: [],
    columns: () => [
      {
        title: cut(view.get("prefix") || "Key"),
        width: view.aside ? "2fr" : "1.6fr",
        cell: name,
        by: (key) => key,
      },
      ...grid.shown.map((x) => ({
        title: cut(labelOf(view.project, x)),
        name: x,
        cell: (key) => value(key, x),
        by: (key) => sortKeyOf(store.at(key, x)),
      })),
    ],
    open: (key, environment) =>
      view.go({ key, environment: environment || grid.environmentFor(key, current()), tab: "" }),
    none: (partial) =>
      empty(
        partial ? "No configs that you can read" : "No configs yet",
        "A config is a setting that your applications read and watch for changes.",
        writable.length > 0 && [
          addButton("Create a config", create, ""),
          button("Import a file…", bring),
        ],
      ),
    unfound: () => button("Look for a deleted config", findDeleted),
    drawn(keys, isPartial) {
      const inside = keys.filter((key) => key.startsWith(root)),
        all = folders(view, inside, root, isPartial);
      tree.hidden = !all && !view.get("prefix");
      update(
        tree,
        folderButton(view, "", "All configs", tally(keys.length, isPartial(""))),
        all,
        isPartial("") && rowButton("Show all prefixes", () => store.loadAll()),
      );
      drawer?.changed();
    },
  });
  const { store, list, names } = grid;
  const writable = names.filter((x) => canConfigs("propose", x, root));

  function name(key) {
    const item = store.at(key, grid.environmentFor(key, grid.shown[0])),
      short = key.startsWith(prefix()) && key.slice(prefix().length);
    return [
      h("span", { class: "hint type-icon" }, icon(item?.type)),
      (phone.matches ? wrapped : marked)(short || key, grid.find()),
    ];
  }
  function value(key, environment) {
    const item = store.at(key, environment),
      inherited = item?.environment !== environment;
    if (!item) return [hint("–"), grid.marks(key, environment)];
    const turn = () => {
      const on = !store.at(key, environment).value,
        items = [store.item(key, environment, { type: "boolean", value: on })],
        said = `${key} is ${on ? "on" : "off"} in ${shortEnvironment(environment)}.`;
      const done = isProduction(environment) ? review({ items, said }) : publishNow(items, said);
      done.catch(complain);
    };
    return [
      item.type === "boolean"
        ? toggle(
            `${key} in ${shortEnvironment(environment)}`,
            item.value,
            canConfig("propose", environment, key) ? turn : null,
            inherited,
          )
        : cut(previewOf(item), inherited ? "mono hint" : "mono own"),
      inherited && h("span", { class: "unseen" }, ` from ${shortEnvironment(item.environment)}`),
      grid.marks(key, environment),
    ];
  }
  const create = () => createConfig(view, store, writable, grid.firstShown(writable));
  const bring = () => importFile("config", writable, grid.firstShown(writable), prefix());
  const back = () =>
    rollback("config", writable, grid.firstShown(writable), prefix(), view.project);
  // The grid shows names without the prefix, and the timeline needs their start.
  function findDeleted() {
    const text = view.get("find").trim(),
      isFull = text.startsWith(prefix().split("/")[0] + "/"),
      find = isFull ? text : prefix() + text;
    location.hash = address("timeline", { find, project: view.project?.name });
  }
  const writes = writable.length > 0;
  // Returns a menu with an entry for each environment in which some of the keys pass the test.
  function bulk(label, keys, test, act) {
    const entries = grid.shown.map((x) => {
      const some = keys.filter((key) => test(key, x) && canConfig("propose", x, key));
      const run = async () =>
        (await act(some.map((key) => store.item(key, x, null)))) && list.select();
      const text = `${plural(some.length, "config")} in ${shortEnvironment(x)}…`;
      return some.length > 0 && [text, run];
    });
    return entries.some(Boolean) && menu(label, entries);
  }
  function set(items) {
    const [{ key, environment }] = items;
    return setValue(items, store.at(key, grid.environmentFor(key, environment)).type);
  }
  const remove = (items) => review({ items, verb: "Delete" });
  const promotes = writes && names.length > 1;
  const forward = async (configs) =>
    (await promote({ view, names, shown: grid.promotion(), configs })) && list.select();
  if (writes)
    list.selectable((keys) => [
      promotes &&
        button("Promote…", () => forward(keys), { "aria-label": "Promote selected…" }),
      bulk("Set value", keys, () => true, set),
      // Only an environment's own values can be deleted there.
      bulk("Delete", keys, (key, x) => store.own(key, x), remove),
    ]);
  list.grid.classList.toggle("ruled", !phone.matches);
  list.node.classList.add("tall");
  view.root.append(
    head(
      titleIn(view, "Configs"),
      "",
      menu("More", [
        writes && phone.matches && ["Roll back…", back],
        promotes && phone.matches && ["Promote…", () => forward()],
        writes && ["Import…", bring],
        ["Export…", () => exportFile(names, grid.firstShown(names), prefix())],
        ["Download document…", () => downloadDocument(names, grid.firstShown(names), prefix())],
        manageEntry(),
      ]),
      writes && [
        button("Roll back…", back, { class: "wide-only" }),
        promotes && button("Promote…", () => forward(), { class: "wide-only" }),
        addButton("New config", create),
      ],
    ),
    grid.bar,
    grid.notice,
    h("div", { class: "card browser" }, tree, list.node),
  );
  if (writes) view.keys.n = create;
  grid.start();
  view.watch(["key", "environment", "tab"], () => {
    const key = view.get("key"),
      environment = names.includes(view.get("environment")) ? view.get("environment") : names[0];
    drawer?.end();
    drawer = key ? configDrawer(view, grid, key, environment) : null;
    if (!key) view.closeDrawer();
    list.choose(key, environment);
  });
  view.watch(["do"], () => {
    const act = view.get("do");
    if (act) (view.set({ do: "" }), act === "import" ? bring() : create());
  });
}
