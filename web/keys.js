// The view of plain keys, as etcd clients see them.
import { bytesOfEscaped, escaped, escapedBase64, hasControls, utf8, visible } from "./bytes.js";
import {
  h,
  button,
  clock,
  complain,
  debounced,
  dialog,
  field,
  note,
  plural,
  since,
} from "./dom.js";
import { difference } from "./history.js";
import { acceptRepeated, call, get, queryOf } from "./http.js";
import { List, marked, wrapped } from "./list.js";
import { drawMerged, mergingRule } from "./merged.js";
import {
  addButton,
  bar,
  checkbox,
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
import { keepUnsaved, unsaved } from "./unsaved.js";
import { previewOf, textOf, valueEditor } from "./value.js";

const PAGE = 500,
  CHANGES_MAX = 128, // of one request
  PAUSE_MS = 250;
const BINARY = "Binary: \\xNN stands for one byte";

/**
 * Lists keys. Their names and the prefix are escaped, as in bytes.js.
 * @param {string} prefix @param {object} query
 */
async function listKeys(prefix, query) {
  const encoded = bytesOfEscaped(prefix).replace(
    /[^\w/]/g,
    (c) => `%${c.charCodeAt(0).toString(16).padStart(2, "0")}`,
  );
  const page = await get(`/v1/keys?prefix=${encoded}&${queryOf(query)}`);
  for (const x of page.items) x.key = x.key_base64 ? escapedBase64(x.key_base64) : escaped(x.key);
  return page;
}
/** @type {(key: string) => Promise<any>} */
const readKey = async (key) => {
  const [first] = (await listKeys(key, { limit: 1 })).items;
  return first && bytesOfEscaped(first.key) === bytesOfEscaped(key) ? first : null;
};

/** @typedef {{text: string, binary: boolean}} Content a value; `text` is escaped if it is binary */

/** @type {(item: any) => Content} */
const contentOf = (item) =>
  item.type === "bytes"
    ? { text: escapedBase64(item.value), binary: true }
    : { text: visible(textOf(item)), binary: hasControls(textOf(item)) };
/** @type {(item: any) => string} */
const preview = (item) =>
  item.type === "bytes" ? escapedBase64(previewOf(item)) : previewOf(item);
/** @type {(content: Content) => string} */
const bytesOf = ({ text, binary }) => (binary ? bytesOfEscaped(text) : utf8(text));

/**
 * A change that fails unless the key is still as it was seen; null if it did not exist.
 * @type {(key: string, seen: any, content: Content | null) => object}
 */
const changeOf = (key, seen, content) => ({
  key_base64: btoa(bytesOfEscaped(key)),
  if_version: seen?.version ?? 0,
  if_updated_at: seen?.updated_at,
  ...(content ? { value_base64: btoa(bytesOf(content)), lease: seen?.lease } : { op: "delete" }),
});
/** @type {(changes: object[]) => Promise<any>} */
const write = (changes) => call("POST", "/v1/keys", { changes }).catch(acceptRepeated);

/** @param {Content} content @param {(() => any) | null} edited */
function contentEditor({ text, binary }, edited) {
  const editor = valueEditor("string", text, edited);
  const mode = edited
    ? checkbox(BINARY, binary, (on) => ((binary = on), edited()))
    : binary && hint(BINARY);
  return { node: [editor.node, mode], content: () => ({ text: editor.text(), binary }) };
}

/**
 * Resolves with the key's name, unless it is cancelled.
 * @param {string} prefix
 */
function create(prefix) {
  const key = input(prefix),
    keyField = field("Key", key, "\\xNN stands for one byte, such as \\x0a for a newline."),
    editor = contentEditor({ text: "", binary: false }, () => {});
  return dialog({
    title: "New key",
    action: "Create",
    body: [keyField, editor.node],
    async submit() {
      if (!key.value) keyField.refuse("Enter a key.");
      await write([changeOf(key.value, null, editor.content())]).catch((e) =>
        keyField.refuse(e.status === 412 ? `${key.value} exists already.` : e.message),
      );
      return (await readKey(key.value).catch(() => null))?.key ?? key.value;
    },
  });
}

/**
 * Deletes all of these keys, or none if one of them has changed.
 * @param {any[]} items
 */
async function remove(items) {
  const what = items.length > 1 ? plural(items.length, "key") : items[0].key;
  async function refused(/** @type {any} */ e) {
    if (e.status !== 412) throw e;
    const now = await Promise.all(items.map((x) => readKey(x.key)));
    const faults = items.flatMap(({ key, revision }, i) =>
      !now[i]
        ? `${key} is gone already.`
        : now[i].revision === revision
          ? []
          : `${now[i].updated_by} wrote ${key} at ${clock(now[i].updated_at, true)}.`,
    );
    const text = "Nothing was deleted, because a key has changed since you saw it.";
    throw Object.assign(new Error(text), { faults });
  }
  const done = await dialog({
    title: `Delete ${what}?`,
    action: "Delete",
    danger: true,
    body: [
      h("p", {}, "Plain keys cannot be rolled back."),
      items.length > 1 &&
        h(
          "ul",
          { class: "card rows" },
          items.map((x) => h("li", {}, wrapped(x.key), x.lease && hint("has a lease"))),
        ),
    ],
    submit: () => write(items.map((x) => changeOf(x.key, x, null))).catch(refused),
  });
  if (!done) return false;
  for (const { key } of items) keepUnsaved(["key", key], null);
  note(`${what} ${items.length > 1 ? "are" : "is"} deleted.`);
  return true;
}

/**
 * What has happened to a key since the edit began, if anything.
 * @type {(base: {revision: number, lease?: string}, now: any) => string[]}
 */
const surprises = (base, now) =>
  [
    now?.revision !== base.revision &&
      (now ? "It has changed since you opened it." : "It has been deleted since you opened it."),
    base.lease && !now?.lease && "It has no lease any more. If you save it, it never expires.",
    now?.lease && now.lease !== base.lease && "It has another lease, and will expire with that.",
  ].flatMap((x) => x || []);

/** @param {import("./view.js").View} view @param {any} item @param {() => any} changed */
function drawKey(view, item, changed) {
  const { key } = item,
    id = ["key", key],
    writes = may("write", key),
    stored = contentOf(item),
    close = () => view.set({ key: "" });
  const { revision, lease } = unsaved(id) ?? item; // that the edit is based on
  const edited = () => {
    const content = editor.content();
    keepUnsaved(id, bytesOf(content) !== bytesOf(stored) && { ...content, revision, lease });
    go.disabled = discarder.hidden = !unsaved(id);
  };
  const editor = contentEditor(unsaved(id) ?? stored, writes ? edited : null);
  const discard = () => (keepUnsaved(id, null), changed());
  async function save() {
    if (go.disabled) return;
    const content = editor.content(),
      now = await readKey(key),
      before = now && contentOf(now);
    /** @type {(x: Content) => any} */
    const side = (x) => ({
      type: "string",
      value: !x.binary && (content.binary || before?.binary) ? escaped(x.text) : x.text,
    });
    const outdated = "It has changed since this review opened. Cancel it and review again.";
    const done = await dialog({
      title: `Save ${key}?`,
      action: "Save",
      sheet: true,
      body: [
        surprises({ revision, lease }, now).map((x) => h("p", { class: "problem" }, x)),
        difference(before && side(before), side(content)),
        hint("Clients that watch it get the value at once."),
      ],
      submit: () =>
        write([changeOf(key, now, content)]).catch((e) =>
          Promise.reject(e.status === 412 ? new Error(outdated) : e),
        ),
    });
    if (done) (note(`${key} is saved.`), discard());
  }
  const removeThis = async () => ((await remove([item])) && close(), changed());
  view.keys["Ctrl+s"] = () => save().catch(complain);
  const go = button("Review", view.keys["Ctrl+s"], { class: "primary" }),
    discarder = button("Discard", discard, { class: "quiet" });
  edited();
  view.drawer({
    title: key,
    close,
    summary: `version ${item.version}, ${plural(bytesOf(stored).length, "byte")}`,
    body: [
      editor.node,
      facts([
        ["Changed", [since(item.updated_at), ` by ${item.updated_by}`]],
        ["Revision", item.revision],
        item.lease && ["Lease", item.lease],
      ]),
    ],
    footer: writes && [button("Delete…", removeThis, { class: "quiet" }), discarder, go],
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
        cell: (key) => cut(preview(all.get(key)), "mono"),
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
    create(view.get("find")).then((key) => key && (view.go({ key }), read()));
  list.selectable((chosen) => {
    const denied = chosen.find((key) => !may("write", key));
    if (denied) return hint(`You cannot delete ${denied}. An administrator can allow it.`);
    if (chosen.length > CHANGES_MAX) return hint(`You can delete up to ${CHANGES_MAX} at once.`);
    return button("Delete…", async () => {
      const done = await remove(chosen.map((key) => all.get(key)));
      if (done && chosen.includes(view.get("key"))) view.set({ key: "" });
      read();
    });
  });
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
      const page = await listKeys(prefix, { page_token, limit: PAGE });
      if (mine !== asked) return;
      if (!page_token) all.clear();
      for (const x of page.items) all.set(x.key, x);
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
          : hint("This key does not exist, or you cannot read it."),
        close: () => view.set({ key: "" }),
      });
  }
  const soon = debounced(PAUSE_MS, read);
  if (mayPlainKeys("write")) view.keys.n = make;
  view.watch(["find"], () => (asked ? soon() : read()));
  view.watch(["key"], open);
}
