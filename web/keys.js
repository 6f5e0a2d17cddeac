// The view of plain keys, as etcd clients see them.
import { h, button, complain, debounced, dialog, field, note, plural, since } from "./dom.js";
import { difference } from "./history.js";
import { call, get, queryOf } from "./http.js";
import { List, marked, wrapped } from "./list.js";
import { drawMerged, mergingRule } from "./merged.js";
import {
  addButton,
  bar,
  cut,
  empty,
  facts,
  failure,
  head,
  hint,
  input,
  line,
  phone,
  search,
} from "./parts.js";
import { may, mayPlainKeys } from "./rights.js";
import { escapePath } from "./store.js";
import { keepUnsaved, unsaved } from "./unsaved.js";
import { previewOf, syntaxFaults, textOf, valueEditor } from "./value.js";

const PAGE = 500,
  PAUSE_MS = 250;

/** @type {(key: string) => string} */
const pathOf = (key) => `/v1/keys/${escapePath(key)}`;
/** @type {(key: string) => Promise<any>} */
const readKey = async (key) => {
  const [first] = (await get(`/v1/keys?${queryOf({ prefix: key, limit: 1 })}`)).items;
  return first && first.key === key ? first : null;
};

/** @param {string} prefix */
function create(prefix) {
  const key = input(prefix),
    keyField = field("Key", key),
    editor = valueEditor("string", "", () => {});
  return dialog({
    title: "New key",
    action: "Create",
    body: [keyField, editor.node],
    submit: () =>
      call("PUT", pathOf(key.value || keyField.refuse("Enter a key.")), editor.text(), {
        "if-none-match": "*",
      }).catch((e) =>
        keyField.refuse(e.status === 412 ? `${key.value} exists already.` : e.message),
      ),
  });
}

/** @param {import("./view.js").View} view @param {any} item @param {() => any} changed */
function drawKey(view, item, changed) {
  const { key, type } = item,
    id = ["key", key],
    writes = may("write", key),
    close = () => view.set({ key: "" });
  const revision = unsaved(id)?.revision ?? item.revision; // that the edit is based on
  const edited = () => {
    keepUnsaved(id, editor.text() !== textOf(item) && { text: editor.text(), revision });
    go.disabled = discarder.hidden = !unsaved(id);
  };
  const editor = valueEditor(
    "string",
    unsaved(id) ? unsaved(id).text : textOf(item),
    writes ? edited : null,
  );
  const discard = () => (keepUnsaved(id, null), changed());
  async function save() {
    const text = editor.text(),
      faults = type === "bytes" ? syntaxFaults(type, text) : [];
    editor.faults(faults);
    if (faults.length || go.disabled) return;
    const now = await readKey(key),
      body = type === "bytes" ? Uint8Array.from(atob(text), (c) => c.charCodeAt(0)) : text;
    const done = await dialog({
      title: `Save ${key}?`,
      action: "Save",
      sheet: true,
      body: [
        (!now || now.revision !== revision) &&
          h("p", { class: "problem" }, "It has changed since you opened it."),
        difference(now, { type, value: text }),
        hint("Clients that watch it get the value at once."),
      ],
      submit: () =>
        call(
          "PUT",
          `${pathOf(key)}?${queryOf({ lease: now ? now.lease : "" })}`,
          body,
          now ? { "if-match": `"${now.version}"` } : { "if-none-match": "*" },
        ),
    });
    if (done) (note(`${key} is saved.`), discard());
  }
  async function remove() {
    const done = await dialog({
      title: `Delete ${key}?`,
      action: "Delete",
      danger: true,
      body: h("p", {}, "Plain keys cannot be rolled back."),
      submit: () => call("DELETE", pathOf(key), undefined, { "if-match": `"${item.version}"` }),
    });
    if (done) (note(`${key} is deleted.`), close(), discard());
  }
  view.keys["Ctrl+s"] = () => save().catch(complain);
  const go = button("Review", view.keys["Ctrl+s"], { class: "primary" }),
    discarder = button("Discard", discard, { class: "quiet" });
  edited();
  view.drawer({
    title: key,
    close,
    summary: `version ${item.version}${type === "bytes" ? ", binary, shown as base64" : ""}`,
    body: [
      editor.node,
      facts([
        ["Changed", [since(item.updated_at), ` by ${item.updated_by}`]],
        ["Revision", item.revision],
        item.lease && ["Lease", item.lease],
      ]),
    ],
    footer: writes && [button("Delete…", remove, { class: "quiet" }), discarder, go],
  });
}

/** @param {import("./view.js").View} view */
export function keys(view) {
  /** @type {Map<string, any>} */
  const all = new Map();
  let next = "",
    asked = 0;
  const list = new List(
    view,
    "Keys",
    () => [
      { title: "Key", cell: (key) => (phone.matches ? wrapped : marked)(key) },
      {
        title: "Value",
        minor: true,
        cell: (key) =>
          all.get(key).type === "bytes" ? hint("binary") : cut(previewOf(all.get(key)), "mono"),
      },
      {
        title: "Changed",
        width: "5.5rem",
        right: true,
        cell: (key) => hint(since(all.get(key).updated_at, "")),
      },
    ],
    (key) => view.go({ key }),
  );
  const summary = h("span"),
    more = button("More keys", () => read(next), { hidden: true });
  const make = () =>
    create(view.get("find")).then((done) => done && (view.go({ key: done.key }), read()));
  list.node.classList.add("tall");
  view.root.append(
    head(
      "Keys",
      summary,
      button("Refresh", () => read()),
      mayPlainKeys("write") && addButton("New key", make),
    ),
    bar(search(view, "Key starts with")),
    list.node,
    line(more),
  );

  async function read(page_token = "") {
    const mine = ++asked,
      prefix = view.get("find");
    try {
      const page = await get(`/v1/keys?${queryOf({ prefix, page_token, limit: PAGE })}`);
      if (mine !== asked) return;
      if (!page_token) all.clear();
      for (const x of page.items)
        all.set(typeof x.key === "string" ? x.key : JSON.stringify(x.key), x);
      next = page.next_page_token || "";
      more.hidden = !next;
      summary.textContent =
        `${next ? "The first " : ""}${plural(all.size, "key")} ` +
        (page.filtered ? "that you can read" : "of etcd clients");
      list.partial = Boolean(next);
      list.show([...all.keys()], () =>
        prefix
          ? empty(
              `No plain key starts with “${prefix}”`,
              "Configs, flags and secrets have their own views.",
              button("Clear the search", () => view.set({ find: "" })),
            )
          : empty(
              page.filtered ? "No plain keys that you can read" : "No plain keys yet",
              "Keys that etcd clients write appear here.",
              mayPlainKeys("write") && addButton("Create a key", make, ""),
            ),
      );
    } catch (e) {
      list.show([], () => failure(e, prefix ? `the keys below ${prefix}` : "all keys", read));
    }
  }
  async function open() {
    const key = view.get("key");
    list.choose(key);
    if (!key) return view.closeDrawer();
    const [item, rule] = await Promise.all([readKey(key).catch((e) => e), mergingRule(key)]);
    if (key !== view.get("key")) return;
    const failed = item instanceof Error;
    if (rule && !failed) drawMerged(view, key, item, rule, () => (read(), open()));
    else if (item && !failed) drawKey(view, item, () => (read(), open()));
    else
      view.drawer({
        title: key,
        body: failed
          ? failure(item, `the key ${key}`, open)
          : hint("This key does not exist, you cannot read it, or its name is not text."),
        close: () => view.set({ key: "" }),
      });
  }
  const soon = debounced(PAUSE_MS, read);
  if (mayPlainKeys("write")) view.keys.n = make;
  view.watch(["find"], () => (asked ? soon() : read()));
  view.watch(["key"], open);
}
