// The view of one flag in one environment: its form, JSON and history, and the "Try it" panel.
import { overtaken } from "./config_editor.js";
import { h, button, complain, debounced, menu, plural, refill, sentence, since } from "./dom.js";
import { draftBanners, openDrafts } from "./drafts.js";
import { currentEnvironment, environmentSwitch, environments, readable } from "./environments.js";
import { aboutOf, isPublic } from "./flag_about.js";
import { validate } from "./flag_conditions.js";
import { FlagForm } from "./flag_form.js";
import {
  IGNORED_SPLIT,
  blockerIn,
  defaultOf,
  describeChange,
  isFlag,
  isIgnored,
  isOn,
  planOf,
  showsOn,
  withSavedDefault,
  withServedDefault,
  withTheirSwitch,
} from "./flag_model.js";
import { trial } from "./flag_trial.js";
import { switchFlags } from "./flags.js";
import { history, shortChange, versions } from "./history.js";
import { peek, queryOf } from "./http.js";
import {
  banner,
  card,
  cut,
  empty,
  failure,
  hint,
  link,
  redraw,
  segments,
  toggle,
  update,
} from "./parts.js";
import { copyFlag } from "./promote.js";
import { objections, review, switched } from "./publish.js";
import { canFlag } from "./rights.js";
import { followRollouts } from "./rollout_marks.js";
import { shortEnvironment, titleIn } from "./scope.js";
import { Store } from "./store.js";
import { keepUnsaved, unsaved } from "./unsaved.js";
import { codeEditor, parse, pretty, same, syntaxFaults } from "./value.js";
import { address } from "./view.js";

const CHECK_MS = 300;
const RECENT = 4;
/** @type {import("./parts.js").Choice[]} */
const TABS = [
  ["", "Who gets it"],
  ["json", "JSON"],
  ["history", "History"],
];

/**
 * True if the form can show the definition; otherwise the flag opens as JSON.
 * @type {(d: any) => boolean}
 */
const isFormable = (d) =>
  isFlag(d) &&
  (!d.prerequisites || (Array.isArray(d.prerequisites) && d.prerequisites.every(isFlag)));

/** @param {import("./view.js").View} view */
export async function flag(view) {
  const known = await environments(view.get("environment")),
    names = readable(known, "flag", view);
  const name = view.get("name"),
    project = view.project?.name,
    environment = currentEnvironment(view, names),
    id = ["flag", environment, name];
  const shared = ((await peek(`/v1/flags?${queryOf({ environment })}`)) || {}).$evaluators || {};
  if (view.closed) return;
  const store = new Store(view, "flag", known, changed),
    writes = canFlag("propose", environment, name);
  const now = () => store.at(name, environment);
  const top = h("header", { class: "head" }),
    [tabs, notices, drafts, body, recent] = [0, 1, 2, 3, 4].map(() => h("div", { class: "group" }));
  const tried = trial(
    name,
    environment,
    (x) => (x.$ref ? shared[x.$ref] : (store.at(x.flag, environment) || {}).value),
    (step) =>
      body
        .querySelectorAll(".step")
        .forEach((x) => x.classList.toggle("chosen", x.getAttribute("data-step") === step)),
  );
  /**
   * The version that the edit is based on.
   * @type {any}
   */
  let base;
  /**
   * The newest published definition whose switch the edit has followed.
   * @type {any}
   */
  let followed;
  let text = "",
    drawn = false,
    rollout = 0; // the ID of the rollout that serves another definition to some users
  const definition = () => (syntaxFaults("json", text).length ? null : parse(text));
  /** @type {(value: any, where?: string) => any} */
  const item = (value, where = environment) =>
    store.item(name, where, value && { type: "json", value });
  const stale = () => (base && base.revision) !== (now() && now().revision);

  /** @param {string} next */
  function edited(next) {
    text = next;
    keepUnsaved(id, !(base && same(definition(), base.value)) && { text, base, followed });
    drawHead();
  }
  /** @type {(edit: any, before: any, theirs: any) => Promise<any>} */
  const rebased = (edit, before, theirs) =>
    withTheirSwitch(edit, before, theirs, (d, on) => switched(item(d), d, on));
  /**
   * An edit must not undo a switch that has been turned meanwhile.
   * @returns {Promise<void>}
   */
  async function followSwitch() {
    const mine = definition(),
      theirs = now()?.value,
      asked = text;
    if (!unsaved(id) || !mine || !theirs || same(followed, theirs)) return;
    const published = now(),
      next = await rebased(mine, followed, theirs),
      onlySwitched = base && same(await rebased(base.value, base.value, theirs), theirs);
    if (view.closed) return;
    if (asked !== text) return followSwitch();
    followed = theirs;
    if (onlySwitched) base = published;
    edited(next === mine ? text : pretty(next));
    if (next !== mine) draw();
  }
  function discard() {
    keepUnsaved(id, null);
    draw();
  }
  async function submit() {
    if (!validate(body)) return;
    if (!(await followSwitch().then(() => true, complain))) return;
    if (!unsaved(id) || !definition()) return;
    const words = now() ? describeChange(now().value, definition()).join(", ") : "";
    // The review names the version that the edit began with, so that it shows a conflict.
    const from = base?.environment === environment ? base : undefined,
      items = [{ ...item(definition()), from, rebased }];
    // The server compares only the environment's own version.
    const check = () => {
      if (!items[0].from && !same(items[0].inherited?.value, item(null).inherited?.value))
        throw new Error("The inherited flag has changed. Cancel, and review again.");
    };
    if (await review({ items, check, summary: words && sentence(words) })) discard();
  }
  // The switch is that of the published flag. An unsaved edit follows it.
  const turn = () => switchFlags(store, [name], environment, !showsOn(now().value));
  /** @type {(from: string, to: string) => Promise<any>} */
  const copy = (from, to) => copyFlag(name, from, to).catch(complain);
  function actions() {
    const { from, inherited } = item(null),
      n = base ? describeChange(base.value, definition()).length || 1 : 1;
    if (unsaved(id))
      return [
        button("Discard", discard, { class: "quiet" }),
        button(`Review ${plural(n, "change")}`, submit, {
          class: "primary",
          disabled: !definition(),
        }),
      ];
    const targets = names.filter((x) => x !== environment && canFlag("propose", x, name));
    const remove = () =>
      review({
        items: [item(null)],
        verb: inherited ? "Reset" : "Delete",
        said:
          `${name} is ${inherited ? "inherited again" : "deleted"} ` +
          `in ${shortEnvironment(environment)}.`,
      });
    return [
      from &&
        writes &&
        button(
          inherited ? `Inherit from ${shortEnvironment(inherited.environment)}…` : "Delete…",
          remove,
          {
            class: "quiet",
          },
        ),
      now() &&
        targets.length > 0 &&
        menu(
          "Copy to",
          targets.map((x) => [`${x}…`, () => copy(environment, x)]),
        ),
    ];
  }
  function drawHead() {
    const d = definition(),
      live = now()?.value,
      inherited = now() && now().environment !== environment,
      blocker = isFlag(d) && blockerIn(d, store, environment);
    update(
      top,
      link(`${titleIn(view, "Flags")} /`, address("flags", { project }), "crumb"),
      h("h1", {}, name),
      names.length > 1 &&
        environmentSwitch(
          names,
          environment,
          (/** @type {string} */ to) => (location.hash = view.address({ environment: to })),
        ),
      isFlag(live) &&
        h(
          "span",
          { class: "with" },
          toggle(
            `${name} in ${shortEnvironment(environment)}`,
            showsOn(live),
            writes ? turn : null,
            inherited,
          ),
          showsOn(live) ? "On" : live.state === "DISABLED" ? "Disabled" : "Off",
        ),
      h("div", { class: unsaved(id) ? "actions pending" : "actions" }, actions()),
    );
    update(
      notices,
      aboutOf(d).description && h("p", { class: "description" }, aboutOf(d).description),
      isPublic(d) && h("p", { class: "hint" }, "Public: anyone can see its name and values."),
      stale() && overtaken(base, now(), discard),
      !writes &&
        banner(
          "idle",
          `You can read this flag in ${shortEnvironment(environment)}, ` +
            "but not change it or propose a change.",
        ),
      inherited &&
        hint(
          `Inherited from ${shortEnvironment(now().environment)}. ` +
            `A change here gives ${shortEnvironment(environment)} its own version.`,
        ),
      rollout > 0 &&
        banner(
          "hold",
          `Rollout ${rollout} is changing this flag, so some users get another definition` +
            (isFlag(live) && !isOn(live) ? ". To keep the flag off, roll that back." : "."),
          link("See the rollout", `#/rollouts?id=${rollout}`),
        ),
      isFlag(d) &&
        [planOf(d).rest, ...planOf(d).steps.map((x) => x.then)].some((x) => isIgnored(d, x)) &&
        banner("warn", `Users in a split get ${IGNORED_SPLIT}. Enter its percentages again.`),
      blocker &&
        banner(
          "warn",
          `Nobody meets the prerequisite ${blocker} in ${shortEnvironment(environment)}, ` +
            "so everyone gets " +
            `${defaultOf(d) || "the default in their code"}.`,
          link(`Open ${blocker}`, address("flag", { project, name: blocker, environment })),
        ),
      isFlag(live) &&
        !isOn(live) &&
        showsOn(live) &&
        banner(
          "warn",
          `Everyone gets ${defaultOf(live)}: “enabled” or “kill” skips the steps, ` +
            "but the default variant is on.",
          writes && button("Switch off", turn, { class: "small" }),
        ),
      isFlag(live) &&
        !showsOn(live) &&
        !rollout &&
        banner(
          "hold",
          (live.state === "DISABLED" || defaultOf(live) === null
            ? "Disabled: applications use the fallback in their code, which may be on. "
            : `Switched off: everyone gets ${defaultOf(live)}. `) +
            "The steps apply once it is on.",
          writes && button("Switch on", turn, { class: "small" }),
        ),
    );
    tried.node.hidden = !text;
    if (d) tried.show(d, Boolean(unsaved(id)));
  }
  function jsonTab() {
    const check = debounced(CHECK_MS, async () => {
      const asked = text,
        faults =
          definition() && writes
            ? await objections(item(definition()))
            : syntaxFaults("json", text);
      if (asked === text) editor.faults(faults);
    });
    const editor = codeEditor(
      "Definition",
      text,
      writes ? () => (edited(editor.text()), check()) : null,
    );
    check();
    return editor.node;
  }
  function formTab() {
    /** @type {string[]} */
    const all = store.keys([environment]);
    const flags = new Map(
      all.filter((x) => x !== name).map((x) => [x, store.at(x, environment).value]),
    );
    const stored = definition(),
      published = base && isFlag(base.value) && withSavedDefault(base.value);
    const form = new FlagForm(
      withSavedDefault(stored),
      { segments: Object.keys(shared), flags, published },
      (d) => edited(pretty(withServedDefault(d, stored))),
    );
    form.node.disabled = !writes;
    return form.node;
  }
  function missing() {
    const [{ error }] = store.follow([environment]);
    return card(
      "",
      error
        ? failure(error, `the flags of ${shortEnvironment(environment)}`)
        : empty(
            `${name} is not in ${shortEnvironment(environment)}`,
            "Applications that evaluate it get the default in their code.",
            writes &&
              names
                .filter((x) => store.own(name, x))
                .map((x) => button(`Copy from ${x}…`, () => copy(x, environment))),
          ),
    );
  }
  async function drawRecent() {
    /** @type {any[]} */
    const items = now() ? (await versions("flag", name, now().environment)).items : [];
    refill(
      recent,
      items.length > 0 &&
        card(
          "Recent changes",
          h(
            "ul",
            { class: "rows" },
            items
              .slice(0, RECENT)
              .map((v, i) =>
                h(
                  "li",
                  {},
                  cut(shortChange("flag", items[i + 1], v), "grow"),
                  hint(since(v.updated_at, "")),
                ),
              ),
          ),
        ),
    );
  }
  async function findRollout() {
    const served =
      now() && (await peek(`/v1/flags/${encodeURIComponent(name)}?${queryOf({ environment })}`));
    if (view.closed || rollout === (served?.rollout || 0)) return;
    rollout = served?.rollout || 0;
    drawHead();
  }
  function draw() {
    const kept = unsaved(id);
    base = kept ? kept.base : now();
    followed = kept?.followed ?? base?.value;
    text = kept ? kept.text : base ? pretty(base.value) : "";
    drawn = true;
    const tab = view.get("tab") || (text && !isFormable(definition()) ? "json" : "");
    redraw(
      tabs,
      segments("Part", TABS, tab, (to) => (view.set({ tab: to }), draw()), "tabs"),
    );
    redraw(
      body,
      tab === "history"
        ? history("flag", name, now() ? now().environment : environment)
        : !text && !kept
          ? missing()
          : tab
            ? jsonTab()
            : formTab(),
    );
    drawHead();
    drawRecent().catch(complain);
    findRollout().catch(complain);
  }
  function changed() {
    if (store.follow(names).some((x) => x.loading)) return;
    if (!drawn || (stale() && !unsaved(id))) draw();
    else drawHead();
    followSwitch().catch(complain);
  }
  document.title = `${name} · confman`;
  view.root.append(
    top,
    tabs,
    drafts,
    notices,
    h("div", { class: "railed" }, body, h("div", { class: "stack" }, tried.node, recent)),
  );
  Object.assign(view.keys, { "Ctrl+s": submit, "Ctrl+Enter": tried.run });
  followRollouts(view, store, findRollout);
  view.listen({ topic: "drafts" }, async () =>
    update(drafts, draftBanners((await openDrafts("flag")).get(`${environment}/${name}`) || [])),
  );
  changed();
}
