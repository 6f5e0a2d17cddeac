// Drafts: proposed changes, their reviews, and their publishing.
import {
  h,
  button,
  clock,
  complain,
  count,
  dialog,
  field,
  note,
  plural,
  refill,
  sentence,
  since,
} from "./dom.js";
import { emergencyStanding, reviewsEmergency } from "./emergency.js";
import { recheck } from "./health.js";
import { versions } from "./history.js";
import { acceptRepeated, call, get, peek, queryOf, who } from "./http.js";
import { List, wrapped } from "./list.js";
import {
  banner,
  bar,
  checkbox,
  chip,
  cut,
  empty,
  failure,
  group,
  head,
  hint,
  input,
  line,
  link,
  phone,
  segments,
  select,
  update,
} from "./parts.js";
import {
  TXN_MAX,
  kindsOf,
  canRollOut,
  plannedChange,
  reasonsOf,
  warningVerdicts,
  withFaults,
  writtenBy,
} from "./publish.js";
import { demanding, reachVerdicts } from "./reach.js";
import { consentFor, worded } from "./refusal.js";
import { startRollout } from "./rollout_start.js";
import { helpers, shortEnvironment, titleIn } from "./scope.js";
import { urlOf } from "./store.js";
import { keepUnsaved, unsaved } from "./unsaved.js";
import { address } from "./view.js";

const PAGE = 100;
const CHANGES_PAGE = 200;
const DETAILED_MAX = 25; // rows whose keys and approvals are read
const TONES = {
  open: "accent",
  scheduled: "hold",
  rolling: "hold",
  failed: "bad",
  published: "good",
};
const VERBS = { comment: "commented", approve: "approved", reject: "rejected" };
const FILTERS = [
  ["", "All"],
  ["open", "Open"],
  ["scheduled", "Scheduled"],
  ["published", "Published"],
  ["rejected", "Rejected"],
  ["failed", "Failed"],
  ["unreviewed", "Unreviewed"],
];

const inState = async (state, project) =>
  (await peek(`/v1/drafts?${queryOf({ state, project, limit: 1000 })}`))?.items || [];
/**
 * The open and scheduled drafts, of one project if it is named.
 * @type {(project?: string) => Promise<any[]>}
 */
export const pendingDrafts = async (project) =>
  (await Promise.all(["open", "scheduled"].map((x) => inState(x, project)))).flat();
export const draftsWaiting = async () => (await inState("open")).length;

let namesSeen = new Map(); // by the revision of a draft's text
/**
 * Open and scheduled drafts by "environment/key".
 * @returns {Promise<Map<string, any[]>>}
 */
export async function openDrafts(kind, project) {
  const all = await pendingDrafts(project);
  const names = await Promise.all(
    all.map((d) => namesSeen.get(d.revision) || peek(`/v1/drafts/${d.id}?names=true`)),
  );
  const found = new Map();
  namesSeen = new Map(all.map((d, i) => [d.revision, names[i]]));
  all.forEach((d, i) => {
    for (const id of names[i]?.[`${kind}s`] || []) found.set(id, [...(found.get(id) || []), d]);
  });
  return found;
}
export const draftBanners = (all) =>
  all.map((d) =>
    banner(
      "hold",
      `${d.author} proposed “${d.title}”` +
        `${d.publish_at ? `, scheduled for ${clock(d.publish_at)}` : ""}.`,
      link(`Open draft ${d.id}`, `#/drafts?id=${d.id}`, "button small"),
    ),
  );

const firstOf = (names, shown = 5) =>
  names.slice(0, shown).join(", ") +
  (names.length > shown ? ` and ${count(names.length - shown)} more` : "");
const isLarge = (d) => d.change_count > (d.change_log ? TXN_MAX : 2 * TXN_MAX);

// Everyone who proposed or edited the draft.
const authors = (d) => [...new Set([...(d.earlier_authors ?? []), d.author])];

// Why an approval does not count; "" if it does.
function discounted(d, r) {
  if (r.type !== "approve" || d.state === "published") return "";
  if (r.edit !== d.edit) return "the draft was edited afterwards";
  if (r.outdated)
    return (
      "it now reaches other guarded values, " +
      "or a value that it refers to or inherits has changed since"
    );
  if (r.not_counted) return r.not_counted;
  if (d.approvals.given.includes(r.by)) return "";
  return authors(d).includes(r.by)
    ? "authors cannot approve their own draft"
    : `${r.by} is not allowed to approve everything that it changes`;
}

function standing(d, renew, mustRoll) {
  const { needed, given } = d.approvals,
    missing = needed - given.length;
  if (d.state === "rolling")
    return banner(
      "hold",
      "It is being rolled out.",
      link("See the rollout", `#/rollouts?id=${d.rollout}`),
    );
  if (d.emergency) return emergencyStanding(d);
  if (d.state === "published")
    return banner("good", `Published by ${d.state_by} at ${clock(d.state_at)}.`);
  if (d.rolled_back) {
    const { by, gate } = d.rolled_back;
    const who = by ? ` by ${by}` : gate ? ` by the gate “${gate}”` : "";
    const why = d.why ? ` ${sentence(d.why.replace(`${gate}: `, ""))}` : "";
    return banner("bad", `Rolled back${who}.${why}`, [
      d.rollout && link("See the rollout", `#/rollouts?id=${d.rollout}`),
      renew,
    ]);
  }
  if (d.state === "rejected") return banner("idle", `Rejected by ${d.state_by}.`, renew);
  if (d.conflicts?.length)
    return banner(
      "bad",
      `${firstOf(d.conflicts.map((c) => c.key))} changed after this was proposed. ` +
        `Proposing it again resets its approvals.`,
      renew,
    );
  if (d.state === "failed") return banner("bad", `Publishing failed: ${d.why}`, renew);
  if (d.approvals.blocked) return banner("bad", sentence(d.approvals.blocked), renew);
  if (d.approvals.missing?.length > 1 || (given.length && d.approvals.missing))
    return banner(
      "warn",
      `It still needs approvals: ${d.approvals.missing.map((x) => x.text).join(", and ")}.`,
    );
  if (missing > 0)
    return banner(
      "warn",
      `It needs ${plural(missing, given.length ? "more approval" : "approval")}` +
        (d.approvals.author_may_approve
          ? "."
          : ` from someone other than ${authors(d).join(" or ")}.`) +
        (who().authentication ? "" : " Without sign-in, everyone is anonymous."),
    );
  if (d.state === "scheduled")
    return banner(
      "hold",
      `It will be ${d.rolls_out ? "rolled out" : "published"} at ${clock(d.publish_at)}.`,
    );
  const next = mustRoll ? "rolled out" : "published";
  return banner(
    "good",
    given.length
      ? `Approved by ${given.join(", ")}. It can be ${next}.`
      : `It needs no approval and can be ${next}.`,
  );
}

// What a published draft changed, as long as the histories still have all of it.
async function publishedItems(d) {
  const items = await Promise.all(
    d.changes.map(async ({ kind = "config", key, environment = d.environment }) => {
      if (["environment", "schema", "secret"].includes(kind)) return null;
      const page = await versions(kind, key, environment, d.published_revision, 2).catch(
        () => null,
      );
      const [to, from] = page?.items.map((v) => (v.deleted ? null : v)) || [];
      if (from === undefined && to?.version > 1) return null; // the previous version is compacted
      if (page?.items[0]?.revision !== d.published_revision) return null;
      // A config that the environment did not set itself may have been inherited.
      const revision = d.published_revision - (to ? 1 : 0),
        inherits = kind === "config" && !(from && to),
        inherited = inherits ? await peek(urlOf(kind, key, environment, { revision })) : null;
      return { kind, key, environment, from, to, inherited };
    }),
  );
  return items.every(Boolean) ? items : [];
}

function stateChip({ state, approvals: a, conflicts, rolled_back: rolledBack, emergency }) {
  if (emergency === "unreviewed") return chip(emergency, "bad");
  if (rolledBack && state === "rejected") return chip("rolled back", "bad");
  if (state === "open" && (conflicts?.length || a?.blocked)) return chip("blocked", "bad");
  const approved = state === "open" && a?.given.length >= Math.max(1, a?.needed);
  return approved ? chip("approved", "good") : chip(state, TONES[state]);
}
const nameOf = (d, x) =>
  x.kind === "environment" || x.kind === "schema"
    ? `the ${x.kind === "schema" ? "schema" : "parent"} of ${x.key}`
    : `${/^(segment|secret)$/.test(x.kind) ? `${x.kind} ` : ""}${x.key ?? "segments"} ` +
      `in ${shortEnvironment(x.environment || d.environment)}`;
const changesOf = (d) =>
  d.changes ? firstOf(d.changes.map((x) => nameOf(d, x))) : plural(d.change_count, "change");

// A new reference hands a secret to the applications that read the config.
const newReferences = (d) =>
  (d.items || [])
    .filter((x) => x.new_secret_references?.length)
    .map((x) =>
      banner("warn", [
        h("b", {}, `${nameOf(d, x)} gets a new reference to a secret`),
        x.new_secret_references.map((text) => h("p", { class: "mono" }, `\${${text}}`)),
      ]),
    );

/**
 * Links to the other scheduled drafts of the same keys.
 * @type {(words: string, ids?: number[]) => HTMLElement[]}
 */
const neighbors = (words, ids = []) =>
  ids.map((id) =>
    h("p", {}, words, link(`draft ${id}`, `#/drafts?id=${id}`), ", which changes the same key."),
  );

/**
 * The draft's changes, a page at a time. The server sends further items on demand.
 * @param {any} d
 */
function changePages(d) {
  const planned = d.items?.length > 0,
    items = [...(planned ? d.items : d.changes)],
    total = planned ? d.changed || items.length : items.length,
    place = h("div", { class: "group" });
  /** @type {(x: any) => any} */
  const listed = (x) =>
    group(
      nameOf(d, x),
      h("pre", {}, JSON.stringify(x.value, null, 2) ?? x.fields?.join(", ") ?? x.op ?? x.path),
    );
  let offset = d.next_offset;
  /** @param {number} first */
  async function show(first) {
    while (offset && items.length < first + CHANGES_PAGE) {
      const page = await get(`/v1/drafts/${d.id}?${queryOf({ offset, revision: d.revision })}`);
      items.push(...(page.items ?? []));
      offset = page.next_offset;
    }
    const shown = items.slice(first, first + CHANGES_PAGE),
      end = first + shown.length;
    /** @type {(label: string, to: number, disabled: boolean) => HTMLElement} */
    const turn = (label, to, disabled) =>
      button(label, () => show(to), { class: "small", disabled });
    refill(
      place,
      total > CHANGES_PAGE &&
        line(
          hint(`Changes ${count(first + 1)} to ${count(end)} of ${count(total)}`),
          turn("Previous changes", first - CHANGES_PAGE, !first),
          turn("Next changes", end, !offset && end >= items.length),
        ),
      planned && newReferences({ ...d, items: shown.filter((x) => !d.items.includes(x)) }),
      shown.map(planned ? plannedChange : listed),
    );
  }
  show(0).catch(complain);
  return place;
}

function drawDraft(view, d, changed) {
  const id = ["comment", String(d.id)],
    close = () => view.set({ id: "" });
  const text = h("textarea", {
      rows: "2",
      value: unsaved(id) || "",
      oninput: () => keepUnsaved(id, text.value),
    }),
    textField = field("Comment", text);
  // The revision makes sure that nobody agrees to a text they have not seen.
  const post = (verb, body = {}, query = {}) =>
    call("POST", `/v1/drafts/${d.id}:${verb}?${queryOf({ revision: d.revision, ...query })}`, body);
  const action = (label, act, said, classes) =>
    button(
      label,
      async () => {
        const [result] = await Promise.allSettled([act()]);
        const warning = result.value?.warning ? ` ${worded(result.value.warning)}` : "";
        if (result.value) note(`Draft ${d.id} ${said}.${warning}`);
        await changed();
        if (result.reason && !result.reason.shown) complain(result.reason);
      },
      { class: classes },
    );
  async function say(verb) {
    if (verb === "comment" && !text.value.trim()) textField.refuse("Write a comment first.");
    await post(verb, { text: text.value.trim() || undefined }).catch(acceptRepeated);
    keepUnsaved(id, null);
    return true;
  }
  const publish = () =>
    post("publish").catch((e) =>
      consentFor(e)
        ? dialog({
            title: "Publish anyway?",
            body: h("p", {}, e.code === "guard_rollout" ? reasonsOf(e) : e.message),
            action: "Publish",
            danger: true,
            submit: () => post("publish", {}, { [consentFor(e)]: true }).catch(withFaults),
          })
        : Promise.reject(e),
    );
  function schedule() {
    const at = input("", { type: "datetime-local", "data-field": "at" }),
      atField = field("Time", at, "In this browser's time zone");
    let rollout = mustRoll;
    return dialog({
      title: "Publish at a set time",
      action: "Schedule",
      body: [
        atField,
        mustRoll
          ? hint("A guard requires a rollout, which starts at that time.")
          : rolls && checkbox("Roll it out in waves", false, (on) => (rollout = on)),
      ],
      submit: () =>
        post("schedule", {
          at: Date.parse(at.value) || atField.refuse("Choose a date and a time."),
          rollout: rollout || undefined,
        }),
    });
  }
  const remove = () =>
    dialog({
      title: `Delete draft ${d.id}?`,
      body: h("p", {}, "Its comments and approvals are deleted too."),
      danger: true,
      action: "Delete",
      submit: () =>
        call("DELETE", `/v1/drafts/${d.id}`, undefined, { "if-match": `"${d.edit}"` }).then(close),
    });
  const replace = () =>
    call(
      "PUT",
      `/v1/drafts/${d.id}?${queryOf({ revision: d.revision, environment: d.environment })}`,
      {
        title: d.title,
        change_log: d.change_log || undefined,
        changes: d.changes.map((x) => ({ ...x, if_version: undefined })),
      },
    );
  // An approver who takes a draft over loses her say in it.
  const renew = () =>
    authors(d).includes(me) || author_may_approve
      ? replace()
      : dialog({
          title: `Become an author of draft ${d.id}?`,
          body: h(
            "p",
            {},
            `If you propose it again, you cannot approve it. To review it, ask ${d.author} ` +
              "to propose it again.",
          ),
          action: "Propose as author",
          submit: replace,
        });

  const may = (verb) => d.may.includes(verb);
  const me = who().user || "anonymous",
    { needed, given, author_may_approve } = d.approvals;
  const live = ["open", "failed", "scheduled"].includes(d.state);
  const ready = given.length >= needed && !d.conflicts?.length && !d.approvals.blocked;
  const rolls = !isLarge(d) && canRollOut(d.items || []),
    mustRoll = rolls && demanding(d, "rollout").length > 0;
  const reach = [...warningVerdicts(d), ...reachVerdicts(d, writtenBy(d.items || []))];
  const approves = live && may("approve") && !given.includes(me);
  const awaited = ready ? !may("publish") && "publish" : !approves && "approve";
  view.drawer({
    title: d.title || `Draft ${d.id}`,
    close,
    summary: [`Draft ${d.id} by ${d.author}, `, since(d.updated_at)],
    body: [
      standing(
        d,
        may("edit") && action("Propose again", renew, "is proposed again", "small"),
        mustRoll,
      ),
      d.state === "open" &&
        (ready || given.length < needed) &&
        awaited &&
        who().authentication &&
        hint(`Ask ${helpers(view.project, "approver")} to ${awaited} it.`),
      d.change_log && d.change_log !== d.title ? h("p", {}, `“${d.change_log}”`) : null,
      neighbors("It comes after ", d.follows),
      neighbors("It comes before ", d.followed_by),
      newReferences(d),
      d.change_count > 1 &&
        h("p", {}, plural(d.change_count, "change"), d.changed > 0 && `: ${kindsOf(d)}`, "."),
      reach.length > 0 && h("ul", { class: "verdicts" }, reach),
      changePages(d),
      d.reviews.length > 0 &&
        h(
          "ul",
          { class: "card rows" },
          d.reviews.map((r) =>
            h(
              "li",
              { class: "version" },
              line(
                h("span", {}, h("b", {}, r.by), ` ${VERBS[r.type] || r.type}`),
                hint(since(r.at)),
              ),
              discounted(d, r) &&
                h("p", { class: "toned warn" }, `This does not count: ${discounted(d, r)}.`),
              r.text && h("p", {}, r.text),
            ),
          ),
        ),
      (d.state !== "published" || reviewsEmergency(d)) &&
        may("comment") &&
        h(
          "div",
          { class: "group" },
          textField,
          action("Add comment", () => say("comment"), "has your comment", "small"),
        ),
    ],
    footer: [
      may("delete") &&
        d.state !== "rolling" &&
        d.emergency !== "unreviewed" &&
        action("Delete…", remove, "is deleted", "quiet"),
      reviewsEmergency(d) && action("Approve", () => say("approve"), "is reviewed", "primary"),
      live && may("reject") && action("Reject", () => say("reject"), "is rejected"),
      approves && action("Approve", () => say("approve"), "has your approval", !ready && "primary"),
      live &&
        may(d.state === "scheduled" ? "cancel" : "publish") &&
        (d.state === "scheduled"
          ? action("Cancel schedule", () => post("cancel"), "is no longer scheduled")
          : ready && [
              !d.changes.some((x) => x.fields) && action("Schedule…", schedule, "is scheduled"),
              rolls &&
                action(
                  "Roll out…",
                  () => startRollout({ draft: d.id, draft_edit: d.edit }),
                  "is being rolled out",
                  mustRoll && "primary",
                ),
              !mustRoll && action("Publish", publish, "is published", "primary"),
            ]),
    ],
  });
}

/** @param {import("./view.js").View} view */
export function drafts(view) {
  const project = view.project?.name;
  let all = new Map(),
    limit = PAGE,
    seen = "";
  const list = new List(
    view,
    "Drafts",
    () => [
      { title: "Draft", width: "3fr", cell: (id) => [hint(id), wrapped(all.get(id).title || "")] },
      { title: "State", width: "6.5rem", cell: (id) => stateChip(all.get(id)) },
      { title: "By", minor: true, cell: (id) => cut(all.get(id).author) },
      { title: "Changes", width: "3fr", minor: true, cell: (id) => cut(changesOf(all.get(id))) },
      {
        title: "Age",
        width: "6rem",
        right: true,
        minor: true,
        cell: (id) => hint(since(all.get(id).updated_at, "")),
      },
    ],
    (id) => view.go({ id }),
  );
  const older = button("Older drafts", () => ((limit += PAGE), read()), { hidden: true }),
    filters = bar();
  view.root.append(
    head(titleIn(view, "Drafts"), "Changes that await approval or are scheduled", older),
    filters,
    list.node,
  );

  async function read() {
    const state = view.get("state"),
      found = [];
    update(
      filters,
      (phone.matches ? select : segments)("State", FILTERS, state, (to) => view.set({ state: to })),
    );
    try {
      let before = "";
      do {
        const page = await get(`/v1/drafts?${queryOf({ limit: PAGE, state, project, before })}`);
        found.push(...page.items);
        before = page.next_before || "";
      } while (before && found.length < limit);
      found.sort((a, b) => (b.state === "open") - (a.state === "open"));
      await Promise.all(
        found
          .slice(0, DETAILED_MAX)
          .filter((d) => !isLarge(d))
          .map(async (d) => Object.assign(d, await peek(`/v1/drafts/${d.id}`))),
      );
      if (state !== view.get("state")) return;
      all = new Map(found.map((d) => [String(d.id), d]));
      older.hidden = !before;
      list.partial = Boolean(before);
      list.show([...all.keys()], () =>
        empty(
          `No ${state} drafts`,
          "A draft is a change that others review first. " +
            "Edit a config or flag, and save it as a draft.",
          link("Go to configs", address("configs", { project }), "button"),
        ),
      );
    } catch (e) {
      list.show([], () => failure(e, "the drafts", read));
    }
  }
  async function open() {
    const id = view.get("id");
    if (!id) return view.closeDrawer();
    try {
      const d = await get(`/v1/drafts/${encodeURIComponent(id)}`);
      if (d.state === "published" && !d.emergency)
        d.items = isLarge(d) ? [] : await publishedItems(d);
      if (id !== view.get("id") || seen === JSON.stringify(d)) return;
      seen = JSON.stringify(d);
      drawDraft(view, d, () => (recheck(), open()));
    } catch (e) {
      seen = "";
      if (id === view.get("id"))
        view.drawer({
          title: `Draft ${id}`,
          body: failure(e, `draft ${id}`),
          close: () => view.set({ id: "" }),
        });
    }
  }
  view.watch(["state"], read);
  view.watch(["id"], () => ((seen = ""), list.choose(view.get("id")), open()));
  view.listen({ topic: "drafts" }, () => (read(), open()));
}
