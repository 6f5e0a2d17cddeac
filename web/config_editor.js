// The drawer that edits one config, and the dialog that creates a config.
import { readBy } from "./deliveries.js";
import { h, button, clock, debounced, dialog, field, orStay, refill, since } from "./dom.js";
import { meshFaults } from "./mesh.js";
import { draftBanners } from "./drafts.js";
import { difference, history } from "./history.js";
import { find } from "./http.js";
import {
  banner,
  cut,
  facts,
  group,
  hint,
  input,
  phone,
  rowButton,
  segments,
  select,
  update,
} from "./parts.js";
import { promote } from "./promote.js";
import { objections, publishNow, review } from "./publish.js";
import { isAboutKey } from "./refusal.js";
import { rename } from "./rename.js";
import { canConfig } from "./rights.js";
import { rolloutBanner } from "./rollout_marks.js";
import { fullName, labelled, shortEnvironment, shortName } from "./scope.js";
import { urlOf } from "./store.js";
import { keepUnsaved, unsaved } from "./unsaved.js";
import {
  TYPES,
  faultCount,
  previewOf,
  syntaxFaults,
  textOf,
  valueEditor,
  valueOf,
} from "./value.js";

const CHECK_MS = 300;

/** @typedef {import("./view.js").View} View */

/**
 * @param {View} view @param {import("./store.js").Store} store @param {string[]} names
 * @param {string} environment is selected at first
 */
export async function createConfig(view, store, names, environment) {
  const { project } = view,
    id = project ? ["new config", project.name] : ["new config"],
    folder = shortName(project, "config", view.get("prefix")),
    kept = unsaved(id) || { key: folder, type: "string", text: "" };
  const keep = () =>
    keepUnsaved(id, { key: key.value, where: where.value, type: type.value, text: editor.text() });
  const key = input(kept.key, { autofocus: true, oninput: keep }),
    full = () => fullName(project, "config", key.value);
  const keyField = field(
    "Key",
    key,
    project
      ? `Such as db/pool, which is stored as ${project.name}/db/pool.`
      : "Slashes group keys, as in shop/checkout/timeout.",
  );
  let editor = valueEditor(kept.type, kept.text, keep);
  const place = h("div", {}, editor.node),
    first = names.includes(kept.where) ? kept.where : environment,
    where = select("", labelled(project, names), first, keep);
  const type = select("", TYPES, kept.type, (to) => {
    refill(place, (editor = valueEditor(to, editor.text(), keep)).node);
    keep();
  });
  const done = await dialog({
    title: "New config",
    disposable: true, // The browser keeps its text.
    action: "Create",
    body: [
      keyField,
      h("div", { class: "fields" }, field("Environment", where), field("Type", type)),
      place,
    ],
    async submit() {
      if (!key.value) keyField.refuse("A config needs a key.");
      const exists = await find(urlOf("config", full(), where.value, { own: true })).catch((e) =>
        keyField.refuse(e.message),
      );
      if (exists) keyField.refuse(`${full()} exists in ${where.value} already.`);
      const item = () => store.item(full(), where.value, valueOf(type.value, editor.text()));
      const faults = syntaxFaults(type.value, editor.text());
      if (!faults.length) faults.push(...(await objections(item())));
      editor.faults(faults.filter((x) => !isAboutKey(x)));
      const ofKey = faults.find(isAboutKey);
      if (ofKey) keyField.refuse(ofKey.text);
      if (faults.length) return orStay(null);
      // The grid may not have read what the environment inherits for this key.
      const inherited = await find(urlOf("config", full(), where.value, { stable: true })),
        items = [{ ...item(), inherited }],
        said = `${full()} is created in ${where.value}.`;
      return orStay(inherited ? review({ items, said }) : publishNow(items, said));
    },
  });
  if (!done) return;
  keepUnsaved(id, null);
  view.go({ key: full(), environment: where.value });
}

/**
 * Warns that another user published while this user was editing, and shows their change.
 * @type {(before: any, now: any, discard: () => any) => HTMLElement}
 */
export const overtaken = (before, now, discard) =>
  h(
    "div",
    { class: "group" },
    banner(
      "warn",
      now
        ? `${now.updated_by} published version ${now.version} ` +
            `at ${clock(now.updated_at)}, while you were editing.`
        : "It was deleted while you were editing.",
      button("Discard mine", discard, { class: "small" }),
    ),
    group("Their change", difference(before, now)),
  );

/**
 * @param {View} view @param {import("./compare.js").Comparison} grid
 * @param {string} key @param {string} environment
 */
export function configDrawer(view, grid, key, environment) {
  const { store } = grid,
    id = ["config", environment, key],
    tab = view.get("tab");
  const writes = canConfig("propose", environment, key);
  const [notices, others, about] = [0, 1, 2].map(() => h("div", { class: "group" }));
  const errors = h("span", { class: "hint bad" }),
    clients = readBy(view, { key, environment });
  const go = button("Review", submit, { class: "primary", title: "Ctrl+S" }),
    discarder = button("Discard", discard, { class: "quiet" });
  const now = () => store.at(key, environment);
  /** @type {(a: any, b: any) => boolean} */
  const sameVersion = (a, b) => (a && a.revision) === (b && b.revision);
  /** @type {import("./value.js").Editor} */
  let editor;
  /**
   * The version that the edit is based on.
   * @type {any}
   */
  let base;
  let type = "",
    ended = false;

  /** @param {import("./value.js").Fault[]} faults */
  function show(faults) {
    editor.faults(faults);
    errors.textContent = faultCount(faults);
  }
  const item = () => store.item(key, environment, valueOf(type, editor.text()));
  // The review names the version that the edit began with, so that it shows a conflict.
  const edit = () => ({ ...item(), from: base?.environment === environment ? base : undefined });
  const check = debounced(CHECK_MS, async () => {
    const text = editor.text(),
      faults = syntaxFaults(type, text);
    if (!faults.length && unsaved(id)) faults.push(...(await objections(item())));
    if (text === editor.text()) show(faults);
  });
  function edited() {
    const dirty = !base || type !== base.type || editor.text() !== textOf(base);
    keepUnsaved(id, dirty && { type, text: editor.text(), base });
    buttons();
    check();
  }
  function buttons() {
    discarder.hidden = !unsaved(id);
    go.disabled = !unsaved(id) && Boolean(store.own(key, environment));
    grid.list.draw(true);
  }
  function discard() {
    keepUnsaved(id, null);
    draw();
  }
  async function submit() {
    const faults = syntaxFaults(type, editor.text());
    if (faults.length) return show(faults);
    if (!go.disabled && (await review({ items: [edit()] }))) discard();
  }
  /** @param {string} to @param {string} text */
  function replace(to, text) {
    keepUnsaved(id, { type: to, text, base });
    draw();
    edited();
  }
  function remover() {
    const { from, inherited } = store.item(key, environment, null);
    const said = inherited
      ? `${key} is inherited again in ${shortEnvironment(environment)}.`
      : `${key} is deleted in ${shortEnvironment(environment)}.`;
    const remove = async () =>
      (await review({
        items: [store.item(key, environment, null)],
        verb: inherited ? "Reset" : "Delete",
        said,
      })) && discard();
    return from
      ? button(
          inherited ? `Inherit from ${shortEnvironment(inherited.environment)}…` : "Delete…",
          remove,
          {
            class: "quiet",
          },
        )
      : h("span");
  }
  /** @param {string} name */
  function other(name) {
    const there = store.at(key, name),
      own = there && there.environment === name;
    const take = () =>
      promote({ view, names: grid.names, shown: [name, environment], configs: [key] });
    return h(
      "li",
      {},
      cut(name, "environment"),
      own
        ? cut(previewOf(there), "mono grow")
        : hint(there ? `inherits from ${shortEnvironment(there.environment)}` : "not set"),
      own && writes && rowButton("Promote…", take, `Promote from ${name}`),
    );
  }
  function surroundings() {
    const current = now(),
      names = (phone.matches ? grid.names.slice(0, 5) : grid.shown).filter(
        (x) => x !== environment,
      );
    const rollout = grid.rolloutOf(key, environment);
    store.follow(names);
    update(
      notices,
      rollout && rolloutBanner(rollout),
      draftBanners(grid.draftsOf(key, environment)),
      !sameVersion(base, current) && overtaken(base, current, discard),
      !writes &&
        banner(
          "idle",
          `You can read this in ${shortEnvironment(environment)}, ` +
            "but not change it or propose a change.",
        ),
    );
    const move = async () => (await rename(view, key)) && discard();
    update(
      others,
      names.length > 0 &&
        group("Other environments", h("ul", { class: "card rows" }, names.map(other))),
      writes && current && h("p", {}, button("Rename…", move, { class: "small" })),
    );
    update(
      about,
      current &&
        facts([
          ["Changed", [since(current.updated_at), ` by ${current.updated_by}`]],
          current.change_log && ["Reason", current.change_log],
          ["Revision", current.revision],
        ]),
    );
  }
  function draw() {
    if (ended) return;
    const kept = !tab && unsaved(id),
      current = now(),
      first = !editor;
    const like = current || store.at(key, grid.environmentFor(key, environment));
    base = kept ? kept.base : current;
    type = (kept || like || { type: "string" }).type;
    editor = valueEditor(
      type,
      kept ? kept.text : current ? textOf(current) : "",
      writes ? edited : null,
    );
    const types = select("", TYPES, type, (to) => replace(to, editor.text()));
    types.disabled = !writes;
    const source = current ? current.environment : environment;
    show([]);
    surroundings();
    view.drawer({
      title: key,
      summary:
        `in ${shortEnvironment(environment)}, ` +
        (!current
          ? "not set"
          : source === environment
            ? `version ${current.version}`
            : `inherited from ${shortEnvironment(source)}`),
      close: () => view.set({ key: "", tab: "" }),
      body: [
        meshFaults(key, environment),
        segments(
          "Part",
          [
            ["", "Edit"],
            ["history", "History"],
          ],
          tab,
          (to) => view.set({ tab: to }),
          "tabs",
        ),
        tab
          ? [
              history("config", key, environment),
              source !== environment && group(`In ${source}`, history("config", key, source)),
            ]
          : [notices, editor.node, field("Type", types), others, clients.node, about],
      ],
      footer: !tab && writes && [remover(), errors, discarder, go],
    });
    buttons();
    view.keys["Ctrl+s"] = () => !tab && writes && submit();
    if (kept) check();
    if (first && !tab && !phone.matches) editor.focus();
  }
  function changed() {
    /** @type {any[]} */
    const sources = store.follow([environment, ...grid.shown]);
    store.want(key, 1);
    if (sources.some((x) => x.loading) || store.horizon(sources, key) < key) return;
    if (!editor || (!sameVersion(base, now()) && (tab || !unsaved(id)))) draw();
    else surroundings();
  }
  changed();
  return { changed, end: () => ((ended = true), clients.stop()) };
}
