// Schemas say what configs must look like; guards say how they may be changed.
import { projectLink } from "./accounts.js";
import { diffView } from "./diff.js";
import {
  h,
  button,
  complain,
  count,
  debounced,
  dialog,
  field,
  note,
  plural,
  refill,
  since,
} from "./dom.js";
import { environments } from "./environments.js";
import { call, get } from "./http.js";
import { List, marked } from "./list.js";
import {
  addButton,
  banner,
  bar,
  checkbox,
  chip,
  cut,
  empty,
  failure,
  head,
  hint,
  input,
  line,
  search,
  select,
  verdict,
} from "./parts.js";
import { warningOf, withFaults } from "./publish.js";
import { faultsOf, placedFaults } from "./refusal.js";
import { may, mayBelow } from "./rights.js";
import { escapePath } from "./store.js";
import { keepUnsaved, unsaved } from "./unsaved.js";
import { TYPES, codeEditor, parse, pretty, syntaxFaults, valueOf } from "./value.js";

const CHECK_MS = 300;
const NEW = {
  schema: { type: "object", required: ["host"], properties: { host: { type: "string" } } },
  guard: { max_deleted_percent: 20, approvals: 1 },
};
const LIMITS = [
  ["approvals", "Approvals needed", "People who must approve a draft before it is published"],
  ["max_value_bytes", "Maximum value size, in bytes", "Empty: no limit"],
  [
    "max_deleted_percent",
    "Maximum share deleted at once, in percent",
    "Deleting more must be confirmed. Empty: no limit",
  ],
];

const named = (key) => key || "all configs";
const pathOf = (kind, key) => `/v1/${kind}s/${escapePath(key)}`;
const verdicts = (...lines) => h("ul", { class: "verdicts" }, lines);

/** Turns raw numbers, such as 20.0, into plain ones. @type {(guard: any) => any} */
const plain = (guard) => guard && JSON.parse(JSON.stringify(guard));

const summary = (g) =>
  !g
    ? "Values must match a JSON Schema"
    : [
        g.project && `set by the project ${g.project}`,
        g.approvals && plural(g.approvals, "approval"),
        g.rollout && "only in waves",
        g.flags === false && "not flags",
        g.refuse_raw !== undefined && (g.refuse_raw ? "no raw writes" : "not raw writes"),
        g.max_value_bytes !== undefined && `up to ${count(g.max_value_bytes)} bytes`,
        g.max_deleted_percent !== undefined && `up to ${g.max_deleted_percent}% deleted at once`,
        `in ${g.environments?.join(", ") || "all environments"}`,
      ]
        .filter(Boolean)
        .join(", ");

const existing = ({ broken, checked, complete, errors }) =>
  verdicts(
    broken
      ? verdict(
          "warn",
          `${count(broken)} of ${plural(checked, "existing value")} ` +
            `${broken === 1 ? "does" : "do"} not match. The next change of each must fix it.`,
        )
      : verdict(
          "good",
          checked
            ? `${plural(checked, "existing value matches", "existing values match")}.`
            : "No config has this name yet.",
        ),
    errors?.map((x) =>
      verdict("bad", `${x.key} in ${x.environment}, ${x.pointer || "the value"}: ${x.detail}`),
    ),
    !complete && verdict("idle", "Not all values were checked."),
  );

function trial(key, schema) {
  const type = select("Type", TYPES, "json"),
    answer = h("div", { role: "status" });
  const text = h("textarea", {
    class: "mono",
    rows: "2",
    spellcheck: "false",
    onkeydown: (e) => e.key === "Enter" && (e.ctrlKey || e.metaKey) && run(),
  });
  const box = field("Try a value", text);
  async function run() {
    const [fault] = syntaxFaults(type.value, text.value);
    box.error(fault?.text);
    if (fault) return;
    try {
      await call("POST", pathOf("schema", key()), {
        schema: parse(schema.text()),
        ...valueOf(type.value, text.value),
      });
      refill(answer, verdicts(verdict("good", "It matches.")));
    } catch (e) {
      refill(
        answer,
        verdicts((faultsOf(e).length ? faultsOf(e) : [e.message]).map((x) => verdict("bad", x))),
      );
    }
  }
  return h("div", { class: "group" }, box, line(type, button("Try", run)), answer);
}

function schemaForm(text, key, edited) {
  const report = h("div", { role: "status" });
  const check = debounced(CHECK_MS, async () => {
    const asked = editor.text(),
      faults = syntaxFaults("json", asked);
    const plan =
      edited &&
      !faults.length &&
      (await call("PUT", `${pathOf("schema", key())}?dry_run=true`, asked).catch(
        (e) => void faults.push(...placedFaults(e)),
      ));
    if (asked !== editor.text()) return;
    editor.faults(faults);
    refill(report, plan && existing(plan.values));
  });
  const editor = codeEditor("JSON Schema", text, edited && (() => (edited(), check())));
  check();
  return { ...editor, check, node: [editor.node, report, trial(key, editor)] };
}

function guardForm(text, stored, names, edited) {
  const guard = parse(text),
    plan = guard.rollout || stored?.rollout || true, // the form cannot edit a plan, but keeps it
    set = (name, value) => ((guard[name] = value), edited());
  const fields = LIMITS.map(([name, label, help]) =>
    field(
      label,
      input(plain(guard)[name], {
        type: "number",
        min: 0,
        // A malformed number reads as empty. It is sent as text, which the server refuses.
        oninput: ({ target: { value, validity } }) =>
          set(name, validity.badInput ? "" : value === "" ? undefined : Number(value)),
      }),
      help,
    ),
  );
  function place(name, on) {
    const chosen = [...(guard.environments || []).filter((x) => x !== name), ...(on ? [name] : [])];
    set("environments", chosen.length ? chosen : undefined);
  }
  return {
    text: () => pretty(guard),
    faults: (all) =>
      LIMITS.forEach(([name], i) =>
        fields[i].error(all.find((x) => x.pointer === `/${name}`)?.text.replace(name, "It")),
      ),
    node: h(
      "fieldset",
      { class: "stack", disabled: !edited },
      fields[0],
      checkbox("The author's own approval counts", guard.author_may_approve, (on) =>
        set("author_may_approve", on || undefined),
      ),
      checkbox("Changes must be rolled out in waves", Boolean(guard.rollout), (on) =>
        set("rollout", on ? plan : undefined),
      ),
      fields.slice(1),
      checkbox("Also guard flags whose names start with this name", guard.flags !== false, (on) =>
        set("flags", on ? undefined : false),
      ),
      checkbox("Let writes through etcd's API skip the review", guard.refuse_raw === false, (on) =>
        set("refuse_raw", on ? false : undefined),
      ),
      h(
        "fieldset",
        {},
        h("legend", {}, "Environments; none means all"),
        h(
          "div",
          { class: "checks" },
          [...new Set([...names, ...(guard.environments || [])])].map((x) =>
            checkbox(x, guard.environments?.includes(x), (on) => place(x, on)),
          ),
        ),
      ),
    ),
  };
}

// The server keeps a guard's omitted fields, so the ones that the form has cleared are named.
const withNulls = (text, stored) =>
  pretty({
    ...Object.fromEntries(Object.keys(stored ?? {}).map((x) => [x, null])),
    ...parse(text),
  });

// rule is null for a new one.
function drawRule(view, kind, rule, names, changed) {
  const id = [kind, rule ? rule.key : "\nnew"],
    before = rule && pretty(rule[kind]);
  const kept = unsaved(id) || { key: rule?.key, text: before || pretty(NEW[kind]) };
  const version = kept.version ?? rule?.version; // that the edit is based on
  const project = rule?.guard?.project,
    writes = !rule || (!project && may("write", `confman/${kind}/${rule.key}`)),
    close = () => view.set({ kind: "", key: "", new: "" });
  const name = input(kept.key, { oninput: () => (edited(), form.check?.()) }),
    key = () => (rule ? rule.key : name.value.trim());
  const form =
    kind === "schema"
      ? schemaForm(kept.text, key, writes ? edited : null)
      : guardForm(kept.text, rule?.guard, names, writes ? edited : null);
  const discard = () => (keepUnsaved(id, null), changed());
  const go = button("Review", save, { class: "primary", disabled: rule && !unsaved(id) }),
    discarder = button("Discard", discard, { class: "quiet", hidden: !unsaved(id) });
  const conditions = rule ? { "if-match": `"${rule.version}"` } : { "if-none-match": "*" };
  function edited() {
    keepUnsaved(id, form.text() !== before && { key: key(), text: form.text(), version });
    go.disabled = discarder.hidden = !unsaved(id);
  }
  async function save() {
    const path = pathOf(kind, key()),
      text = form.text(),
      body = kind === "guard" ? withNulls(text, rule?.guard) : text;
    const plan = await call("PUT", `${path}?dry_run=true`, body).catch((e) =>
      placedFaults(e).some((x) => x.pointer) ? form.faults(placedFaults(e)) : complain(e),
    );
    const done =
      plan &&
      (await dialog({
        title: `Save the ${kind} of ${named(key())}?`,
        sheet: true,
        action: "Save",
        body: [
          version !== rule?.version &&
            h("p", { class: "problem" }, `${rule.updated_by} changed it while you were editing.`),
          diffView(before, text, { json: true }),
          plan.values && existing(plan.values),
        ],
        submit: () =>
          call("PUT", path, body, conditions).catch((e) => {
            if (e.status !== 412) return withFaults(e);
            changed();
            throw new Error(
              rule
                ? "Somebody saved another version meanwhile. " +
                    "Cancel and review again; your text is kept."
                : `There is a ${kind} of this name already.`,
            );
          }),
      }));
    if (!done) return;
    note(`The ${kind} of ${named(key())} is saved. ${warningOf(done) ?? ""}`.trim());
    view.set({ key: key(), new: "" });
    discard();
  }
  async function remove() {
    const done = await dialog({
      title: `Delete the ${kind} of ${named(key())}?`,
      danger: true,
      action: "Delete",
      body: h("p", {}, "Changes are no longer checked against it."),
      submit: () => call("DELETE", pathOf(kind, key()), undefined, conditions),
    });
    if (done) (note(`The ${kind} of ${named(key())} is deleted.`), close(), discard());
  }
  view.drawer({
    title: rule ? named(rule.key) : `New ${kind}`,
    close,
    summary: rule && [
      `${kind}, version ${rule.version} by ${rule.updated_by}, `,
      since(rule.updated_at),
    ],
    body: [
      !rule &&
        field("Applies to", name, "A key, or a prefix like app/, with no *. Empty: all configs"),
      project &&
        banner("idle", "This guard follows the settings of its project.", projectLink(project)),
      form.node,
    ],
    footer: writes && [rule && button("Delete…", remove, { class: "quiet" }), discarder, go],
  });
  view.keys["Ctrl+s"] = () => writes && go.click();
}

/** @param {import("./view.js").View} view */
export function rules(view) {
  let all = null,
    opening = 0;
  const find = () => view.get("find").trim().toLowerCase();
  const list = new List(
    view,
    "Schemas and guards",
    () => [
      { title: "Applies to", cell: (id) => marked(named(all.get(id).key), find()) },
      { title: "Kind", width: "6rem", cell: (id) => chip(all.get(id).kind) },
      {
        title: "Rule",
        width: "2fr",
        minor: true,
        cell: (id) => cut(summary(plain(all.get(id).guard))),
      },
      {
        title: "Changed",
        width: "6rem",
        right: true,
        minor: true,
        cell: (id) => hint(since(all.get(id).updated_at, "")),
      },
    ],
    (id) => view.go({ kind: all.get(id).kind, key: all.get(id).key, new: "" }),
  );
  const kinds = (right) =>
    ["guard", "schema"].filter((kind) => mayBelow(right, `confman/${kind}/`));
  const make = (kind) => view.go({ kind, key: "", new: 1 });
  view.root.append(
    head(
      "Schemas and guards",
      kinds("read").includes("guard") ? "" : "You cannot list guards, but they still apply to you",
      kinds("write").map((x) =>
        addButton(`New ${x}`, () => make(x), x === "schema" ? "primary" : ""),
      ),
    ),
    bar(search(view, "Search names")),
    list.node,
  );

  const draw = () =>
    all &&
    list.show(
      [...all.keys()].filter((id) => id.toLowerCase().includes(find())),
      () =>
        find()
          ? empty(
              `No name contains “${find()}”`,
              "",
              button("Clear the search", () => view.set({ find: "" })),
            )
          : empty(
              `No ${kinds("read").join("s or ")}s yet`,
              "A schema rejects invalid values. A guard requires approval for changes.",
              kinds("write").map((x) => addButton(`Create a ${x}`, () => make(x), "")),
            ),
    );
  async function read() {
    try {
      const found = await Promise.all(
        kinds("read").map(async (kind) =>
          (await get(`/v1/${kind}s`)).items.map((x) => ({ ...x, kind })),
        ),
      );
      all = new Map(
        found
          .flat()
          .sort((a, b) => a.key.localeCompare(b.key))
          .map((x) => [`${x.kind} ${x.key}`, x]),
      );
      draw();
    } catch (e) {
      list.show([], () => failure(e, "the schemas and guards", read));
    }
  }
  async function open() {
    const kind = view.get("kind"),
      key = view.get("key"),
      mine = ++opening;
    list.choose(kind && !view.get("new") ? `${kind} ${key}` : "");
    if (!Object.hasOwn(NEW, kind)) return view.closeDrawer();
    const [rule, known] = await Promise.all([
      view.get("new") ? null : get(pathOf(kind, key)),
      environments(),
    ]);
    if (mine === opening)
      drawRule(
        view,
        kind,
        rule,
        known.map((x) => x.name),
        () => (read(), open().catch(complain)),
      );
  }
  if (kinds("write").length) view.keys.n = () => make(kinds("write").pop());
  view.watch(["find"], draw);
  view.watch(["kind", "key", "new"], () => open().catch(complain));
  read();
}
