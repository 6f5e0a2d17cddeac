// The review: what a change does, whom it reaches and what it needs; then publish or propose.
// Edits, deletions, promotions, imports and rollbacks all pass through it. The server plans the
// change, and says in which way it works.
import { clientsOf } from "./deliveries.js";
import { valueDiff } from "./diff.js";
import {
  h,
  button,
  clock,
  complain,
  count,
  dialog,
  field,
  note,
  orStay,
  plural,
  refill,
} from "./dom.js";
import { emergencyOffer } from "./emergency.js";
import { recheck } from "./health.js";
import { call, find, get, isRepeated, queryOf, selectedProject } from "./http.js";
import { checkbox, hint, input, select, verdict } from "./parts.js";
import { affectsOthers, reachSentences, reachVerdicts } from "./reach.js";
import { WAIVERS, faultsOf, placedFaults, reworded, worded } from "./refusal.js";
import { startRollout } from "./rollout_start.js";
import { shortEnvironment } from "./scope.js";
import { showWritten, urlOf } from "./store.js";
import { address } from "./view.js";

export const TXN_MAX = 60; // changes of a rollout that has a reason
const SHOWN_MAX = 200,
  TITLE_MAX = 200; // bytes
const TITLES = {
  flagset: () => "Shared segments",
  schema: (key) => `Schema of ${key}`,
  secret: (key) => `Secret ${key}`,
  segment: (key) => `Segment ${key}`,
};
const OUTDATED = "Values have changed since this review opened. Cancel it and review again.";

/**
 * One change, in the form of a dry run's items.
 * @typedef {object} Item
 * @property {string} kind config, flag, segment, flagset or environment
 * @property {string} [environment] none for the kind environment, whose key is its name
 * @property {string} [key]
 * @property {any} [from] the environment's own {value, type, version}
 * @property {any} [to] {value, type}; none deletes it
 * @property {string} [change] added, changed or removed; a large plan may have it without values
 * @property {any} [inherited] what counts while the environment has none of its own
 * @property {{from?: any, to?: any, after_draft?: number}} [effective] the server's form of that
 * @property {string[]} [fields] the names in the version of a secret that a draft proposes
 * @property {string} [op] switch_off or switch_on: a transaction sends it in place of `to`
 * @property {boolean} [force] deletes a copy that is off, although the inherited flag is on
 * @property {(value: any, before: any, now: any) => any} [rebased] returns the value to write if
 *   somebody has changed the stored value from `before` to `now`
 */

const changeOf = ({ kind, environment, key, from, to }) => ({
  kind,
  environment: environment ?? (kind === "flagset" ? key : undefined),
  key: kind === "flagset" ? undefined : key,
  if_version: kind === "environment" ? undefined : (from?.version ?? 0),
  ...(to ? { value: to.value, type: kind === "config" ? to.type : undefined } : { op: "delete" }),
});
/** The environments that the items write to. */
export const writtenBy = (items) => items.map((x) => x.environment ?? x.key);
/** A rollout can change configs, and flags that the environment has set itself. */
export const canRollOut = (items) =>
  items.every(
    (x) =>
      x.kind === "config" || (x.kind === "flag" && ((x.from && x.to) || x.change === "changed")),
  );
const transact = (items, query, reason) =>
  call("POST", `/v1/txn?${queryOf(query)}`, {
    changes: items.map((x) => ({ ...changeOf(x), ...(x.op && { op: x.op, value: undefined }) })),
    change_log: reason || undefined,
  });

/**
 * Asks the server what a definition of the item's flag becomes when it is switched on or off.
 * @param {Item} item @param {any} value @param {boolean} on
 */
export async function switched(item, value, on) {
  const { kind, environment, key } = item,
    changes = [{ op: on ? "switch_on" : "switch_off", kind, environment, key, value }];
  const plan = await call("POST", "/v1/txn?dry_run=draft", { changes });
  // Without a change, the result is what the environment has stored.
  return plan.changed
    ? plan.items[0].to.value
    : (await find(urlOf(kind, key, environment, { own: true, stable: true }))).definition;
}

export const withFaults = (e) =>
  Promise.reject(Object.assign(e, { faults: [...faultsOf(e), ...reachSentences(e.body)] }));

/**
 * What the server objects to in a value that is being typed.
 * @param {Item} item
 */
export const objections = (item) =>
  transact([item], { dry_run: "draft" }).then(
    () => [],
    (e) => ([400, 413, 422].includes(e.status) ? placedFaults(e) : []),
  );

function plannedParent(name, from, to) {
  const [before, after] = [from, to].map((x) => x?.value?.parent || "nothing");
  return h(
    "p",
    { class: "change" },
    h("b", {}, name),
    ` will inherit from ${after}${before === after ? "" : ` instead of ${before}`}.`,
    !to && " It is removed, but its own configs and flags stay until you delete them.",
  );
}

/** @param {Item} item */
export function plannedChange(item) {
  const { kind, key, from, to, effective, change, fields } = item;
  let { environment, inherited } = item;
  if (effective) inherited = [effective.from, effective.to].find((x) => x?.inherited);
  if (kind === "flagset") environment ??= key;
  const earlier = effective?.after_draft;
  if (change && !from && !to && !earlier)
    return h(
      "p",
      { class: "change" },
      h("b", {}, TITLES[kind]?.(key) ?? key),
      hint(
        `${environment ? ` in ${shortEnvironment(environment)}` : ""}, ` +
          `${change}; its values are not shown`,
      ),
      fields && h("span", {}, `. Its fields: ${fields.join(", ") || "none"}.`),
    );
  if (kind === "environment") return plannedParent(key, from, to);
  const parent = inherited && (inherited.from || inherited.environment);
  const [before, after] = earlier
    ? [effective.from, effective.to]
    : [from || inherited, to || inherited];
  const what = !to
    ? parent
      ? `inherits from ${parent} again`
      : "deleted"
    : from
      ? `version ${from.version} → ${from.version + 1}`
      : parent
        ? `no longer inherits from ${parent}`
        : "new";
  return h(
    "div",
    { class: "group change" },
    h(
      "p",
      {},
      h("b", {}, TITLES[kind]?.(key) ?? key),
      hint(
        environment ? ` in ${shortEnvironment(environment)}, ` : ", ",
        earlier ? `after draft ${earlier}` : what,
        before?.type &&
          after?.type &&
          before.type !== after.type &&
          `, ${before.type} → ${after.type}`,
      ),
    ),
    valueDiff(before, after, kind === "flag", kind === "segment"),
  );
}

/** @param {Item[]} items @param {number} total */
export const plannedChanges = (items, total) => [
  items.slice(0, SHOWN_MAX).map(plannedChange),
  total > SHOWN_MAX && hint(`and ${count(total - SHOWN_MAX)} more`),
];

/** The warnings of a plan or a draft, as items for a list with the class "verdicts". */
export const warningVerdicts = (plan) =>
  [
    ...(plan?.warnings ?? []).map(worded),
    ...(plan?.missing_secrets ?? []).map((x) => `The secret of \${${x}} is missing.`),
  ].map((x) => verdict("warn", x));

// The subscribed clients that get the changes. The server lists neither the subscribers of the
// topic `flags`, which the SDKs use, nor the callers of OFREP.
async function audience(items) {
  const clients = new Set();
  let known = false,
    complete = true;
  await Promise.all(
    items
      .filter((x) => x.kind === "config" || x.kind === "flag")
      .map(async ({ kind, key, environment }) => {
        const about = { [kind === "flag" ? "flags" : "key"]: key, environment };
        const page = await clientsOf(about);
        for (const c of page?.clients || [])
          if (c.connected) clients.add(`${c.client}\n${c.instance}`);
        known ||= Boolean(page);
        complete &&= page?.complete && !page.next_page_token;
      }),
  );
  const n = clients.size,
    hasFlags = items.some((x) => x.kind === "flag");
  return [
    known &&
      (n > 0 || !hasFlags) &&
      verdict(
        n ? "good" : "idle",
        n ? `${plural(n, "client")} will get it.` : "No named client subscribes to it.",
        !complete && " Not all clients could be counted.",
      ),
    hasFlags && verdict("idle", "Applications that evaluate flags get it, but are not counted."),
  ];
}

// Replaces what each item was based on by what is there now, and says who changed it.
async function rebase(items) {
  let said = "Somebody changed this meanwhile.";
  for (const item of items.filter((x) => x.kind === "config" || x.kind === "flag")) {
    const now = await find(
      urlOf(item.kind, item.key, item.environment, { own: true, stable: true }),
    );
    if (now?.version === item.from?.version) continue;
    const before = item.from ?? item.inherited;
    item.from =
      now && (item.kind === "flag" ? { ...now, type: "json", value: now.definition } : now);
    if (item.rebased && item.to && item.from?.value)
      item.to = {
        ...item.to,
        value: await item.rebased(item.to.value, before?.value, item.from.value),
      };
    said = now
      ? `${now.updated_by} published version ${now.version} at ${clock(now.updated_at)}.`
      : `${item.key} was deleted meanwhile.`;
  }
  return `${said} The diff now shows what you would replace.`;
}

// The items that take a published transaction back, as long as nobody changes them.
const reversed = (items, done) =>
  done.items.map((x) => {
    const item = items.find(
      (y) =>
        y.kind === x.kind &&
        (x.kind === "flagset"
          ? (y.environment ?? y.key) === x.key
          : y.environment === x.environment && y.key === x.key),
    );
    const from = item.to && { ...item.to, version: x.version };
    // Writing the old definition would leave the flag off.
    const op = item.op === "switch_off" && item.from ? "switch_on" : undefined;
    return { ...item, op, from, to: item.from, force: item.op === "switch_off" && !item.from };
  });
const undoing = (items, done) =>
  done.changed && !done.local_override && items.every((x) => !/^(environment|secret)$/.test(x.kind))
    ? ["Undo", () => publishNow(reversed(items, done), "The change is undone.", false)]
    : undefined;

/**
 * The warning that a local override or a rollout limits the effect of a change, or undefined.
 * @param {{warning?: string, local_override?: boolean}} done
 */
export const warningOf = (done) =>
  done.warning && `${done.local_override ? "The flag is" : "Warning:"} ${reworded(done.warning)}.`;

/**
 * Publishes without a review, as a switch does. If the server refuses, the review opens.
 * @param {Item[]} items @param {string | Promise<string>} said
 */
export async function publishNow(items, said, undoable = true) {
  try {
    const done = await transact(items, items.some((x) => x.force) ? { force: true } : {});
    await showWritten(done);
    note(warningOf(done) || (await said), undoable ? undoing(items, done) : undefined);
    return done;
  } catch (e) {
    if (isRepeated(e)) return (note(e.message), {});
    if (!e.status) throw e;
    return review({ items, said });
  }
}

/** @type {(name: string) => boolean} */
export const isProduction = (name) => /^(prod|live)/i.test(name);

/**
 * Switches one flag at once, unless that affects anything else or production: an environment that
 * is guarded or named like it. Otherwise the review opens.
 * @param {Item[]} items have `op`, and the current definition as `to`
 * @param {{said: string | Promise<string>, verb: string, what: string}} words as for the review
 */
export async function switchOrReview(items, words) {
  const [{ environment, op }] = items;
  const dryRun = (dry_run) =>
    transact(items, { dry_run }).catch((e) => (e.status ? null : Promise.reject(e)));
  const plan = await dryRun("true"),
    planned = (plan || (await dryRun("draft")))?.items;
  for (const x of items)
    x.to.value =
      planned?.find((y) => y.key === x.key)?.to?.value ??
      (await switched(x, x.to.value, op === "switch_on"));
  const guarded = plan?.reaches?.some((x) => x.guards.length || x.waived_guards?.length),
    asks = !plan || guarded || isProduction(environment) || items.length > 1;
  return asks || affectsOthers(plan, environment)
    ? review({ items, summary: plan && warningOf(plan), ...words })
    : publishNow(items, words.said);
}

// A rollout needs a flag to start from. Guards allow an unchanged copy, or one that is off.
const lacksBase = (x) => x.kind === "flag" && x.to && !x.from;
async function createBase(item) {
  const value = item.inherited
    ? (await get(urlOf("flag", item.key, item.environment, { stable: true }))).definition
    : { ...item.to.value, state: "DISABLED" };
  const done = await transact([{ ...item, op: undefined, to: { value } }], {});
  item.from = { type: "json", value, version: done.items[0].version };
  if (!item.inherited) item.to = { ...item.to, value: { state: "ENABLED", ...item.to.value } };
}

// The server makes no draft or rollout of values that are already there.
const requireChange = (x) => (x.changed === 0 ? Promise.reject(new Error("Nothing changes.")) : x);

// After a server error or a rate limit, the same request may succeed later.
const isLasting = (e) => e.status < 500 && e.status !== 429;

/** The reasons of a refusal, as sentences. */
export function reasonsOf(e) {
  if (e.code === "guard_rollout")
    return [
      "A guard requires a rollout, but this change cannot be rolled out as it is. " +
        "Publishing it without one needs permission to approve in the guarded environment.",
    ];
  return faultsOf(e).length ? faultsOf(e) : [e.message];
}

/**
 * Resolves with the server's answer, {draft: id}, or undefined if it was cancelled.
 * @param {object} of
 * @param {Item[]} [of.items] the changes of a transaction, if there is no plan
 * @param {string} [of.verb]
 * @param {string} [of.what] is named in the title
 * @param {string | Promise<string>} [of.said] the toast afterwards
 * @param {string} [of.summary]
 * @param {string} [of.reason] is filled in at first
 * @param {() => void} [of.check] throws if the items must no longer be published
 * @param {any} [of.plan] a dry run of `send`
 * @param {(query: object, reason?: string) => Promise<any>} [of.send] requests the change from a
 *   route that plans it, in place of a transaction
 * @param {(query: object) => Promise<any>} [of.write] publishes the items at once, through a route
 *   that makes no drafts
 */
export function review({
  plan,
  items = plan.items,
  verb = "Publish",
  what,
  said,
  summary,
  reason: suggested,
  check,
  send: planned,
  write,
}) {
  const total = plan?.changed ?? items.length,
    large = total > TXN_MAX || plan?.truncated;
  const send = (query, reason) =>
    planned ? planned({ ...query, if_plan: plan.plan }, reason) : transact(items, query, reason);
  const noun = verb === "Delete" ? items[0].kind : "change";
  const subject = what || (total === 1 ? items[0].key : plural(total, noun));
  const changes = h("div", { class: "stack" }),
    verdicts = h(
      "ul",
      { class: "verdicts", "aria-live": "polite" },
      verdict("idle", "Checking it…"),
    );
  const why = input(suggested, {
    autofocus: true,
    maxlength: 200,
    placeholder:
      items[0]?.kind === "environment"
        ? "Optional; kept only in a draft"
        : "Optional; kept in the history",
  });
  const at = input("", { type: "datetime-local" }),
    atField = field("Time", at, "In this browser's time zone");
  const when = select(
    "",
    [
      ["", "Now"],
      ["later", "At a set time"],
    ],
    "",
    () => label(),
  );
  const how = select("", [["", "All at once"], "In waves"], "", () => label());
  const whenField = field("When", when),
    howField = field("How", how),
    options = h("div", { class: "fields" }, whenField, howField);
  const passed = verdict("good", "It passes all checks.");
  const consent = {},
    clients = large ? [] : audience(items);
  const emergency = emergencyOffer(consent, () => (judging = judge()));
  const tone = /^(Publish|Promote|Import|Add|Switch on)$/.test(verb) ? "primary" : "danger";
  let go,
    second,
    direct = true,
    approvals,
    reach,
    rebased = 0,
    conflict = "",
    proposed,
    judging;

  function label() {
    options.hidden = second.hidden =
      !direct || Boolean(consent.emergency) || items.some((x) => x.kind === "secret");
    howField.hidden = large || !canRollOut(items);
    whenField.hidden = Boolean(how.value || consent.now);
    atField.hidden = options.hidden || whenField.hidden || !when.value;
    if (consent.emergency) how.value = "";
    const action = how.value ? "Roll out…" : atField.hidden ? verb : "Schedule";
    go.textContent = direct ? action : "Propose";
    const proposal = verb === "Publish" ? "Propose" : `Propose to ${verb.toLowerCase()}`,
      title = `${direct ? verb : proposal} ${subject}?`;
    go.form.querySelector("h2").textContent = go.closest("dialog").ariaLabel = title;
    go.className = direct ? tone : "primary";
  }
  const draw = () =>
    refill(changes, plannedChanges(items, total), Boolean(plan?.warning) && hint(warningOf(plan)));
  const dryRun = (route, as) =>
    route({ ...consent, as, dry_run: true }).then(
      (answer) => ((approvals = answer.approvals_needed), (reach = answer), null),
      (e) => ((approvals = 0), (reach = e.body), e),
    );
  // A transaction follows what others have changed. A plan must be made again.
  async function catchUp() {
    if (planned) return OUTDATED;
    conflict = await rebase(items);
    rebased++;
    draw();
    return conflict;
  }
  async function refusal(route, as) {
    const e = await dryRun(route, as);
    if (e?.status !== 412 || planned) return e;
    await catchUp();
    return dryRun(route, as);
  }
  const baseOffer = (item) =>
    h(
      "li",
      {},
      button(
        `${item.inherited ? "Copy it unchanged" : "Create it switched off"}, then roll out`,
        () => createBase(item).then(() => (draw(), (judging = judge())), complain),
        { class: "small" },
      ),
    );
  async function judge() {
    const lines = [];
    let e = await refusal(write ?? send);
    const denied = e?.status === 403,
      problem = (e && write ? await refusal(send) : e)?.body,
      way = consent.emergency ? "" : problem?.obstacle ? "draft" : problem?.works_as;
    emergency.update(problem);
    direct = way !== "draft";
    if (way) e = await refusal(send, "draft");
    if (way === "rollout") {
      lines.push(verdict("warn", "A guard requires a rollout for this change."));
      Object.assign(how, { value: "In waves", disabled: true });
    }
    if (!direct && denied) {
      const text = `You can read ${writtenBy(items)[0]} but not change it.`;
      lines.push(verdict("warn", text, " Propose it for approval instead."));
    }
    if (!direct && approvals)
      lines.push(verdict("warn", `It needs ${plural(approvals, "approval")}.`));
    if (consent.now && direct && !e) lines.push(verdict("warn", "All clients get it at once."));
    const [waiver, offer] = WAIVERS[e?.code] || [];
    refill(
      verdicts,
      conflict && verdict("warn", conflict),
      e ? reasonsOf(e).map((x) => verdict("bad", x)) : !conflict && passed,
      warningVerdicts(plan),
      !plan &&
        items.some((x) => x.kind === "flag" && !x.op) &&
        reach?.warning &&
        verdict("warn", worded(reach.warning)),
      reachVerdicts(reach, writtenBy(items)),
      lines,
      e?.code === "guard_rollout" && total === 1 && !plan && items.filter(lacksBase).map(baseOffer),
      waiver &&
        !consent[waiver] &&
        h(
          "li",
          {},
          checkbox(offer, false, () => ((consent[waiver] = true), (judging = judge()))),
        ),
    );
    go.disabled = e ? isLasting(e) || !direct : false;
    second.disabled = go.disabled && e.code !== "guard_rollout";
    label();
    Promise.resolve(clients).then((more) => verdicts.append(...more.filter(Boolean)));
  }
  function requireUnchanged() {
    try {
      check?.();
    } catch (e) {
      passed.remove();
      throw e;
    }
  }
  async function refused(e) {
    if (isRepeated(e)) throw e;
    // The checks are out of date, for example because somebody has added a guard. They also run
    // again after the rollout dialog is cancelled, because that dialog may have shown a refusal.
    if (e.shown || (isLasting(e) && ![401, 412].includes(e.status))) await (judging = judge());
    if (!e.shown) passed.remove();
    if (e.status !== 412) return withFaults(e);
    throw new Error(await catchUp());
  }
  const reason = () => why.value.trim() || undefined;
  async function propose(time) {
    // The user's own words make a better title than the server's.
    const isTitle = reason() !== suggested && new Blob([why.value]).size <= TITLE_MAX,
      query = { ...consent, as: "draft", title: isTitle ? reason() : "" };
    // If only the schedule fails, another attempt must not propose a second draft.
    const { id } = (proposed ??= await send(query, reason()).catch(refused).then(requireChange));
    recheck();
    const schedule = `/v1/drafts/${id}:schedule?${queryOf({ force: consent.force })}`;
    if (time)
      await call("POST", schedule, { at: time.toISOString() }).catch((e) => {
        if (isRepeated(e)) return;
        throw new Error(`Draft ${id} is proposed, but not scheduled. ${e.message}`);
      });
    note(time ? `Draft ${id} is scheduled for ${clock(time)}.` : `Draft ${id} is proposed.`, [
      "Open",
      () => (location.hash = `#/drafts?id=${id}`),
    ]);
    return { draft: id };
  }
  // A click confirms only what the review showed at that moment.
  async function requireSeen(pressed) {
    const seen = rebased + pressed.textContent;
    await judging;
    requireUnchanged();
    if (pressed.disabled || seen !== rebased + pressed.textContent)
      throw new Error("Read the results of the checks first.");
  }
  async function submit() {
    await requireSeen(go);
    const time = new Date(at.value);
    if (!direct) return propose();
    if (how.value) {
      const start = (query) => send({ ...query, as: "rollout" }, reason()).then(requireChange),
        changes = items.map((x) => ({ ...changeOf(x), ...(x.op && { op: x.op }) })),
        listed = { changes, change_log: reason() };
      return orStay(startRollout(planned ? start : listed, consent)).catch(refused);
    }
    if (!atField.hidden)
      return time > Date.now() ? propose(time) : atField.refuse("Choose a time in the future.");
    const done = (await (write ?? send)(emergency.query(), reason()).catch(refused)) ?? {};
    await showWritten(done);
    const version = total === 1 && done.items?.[0]?.version,
      timeline = address("timeline", { project: selectedProject()?.name });
    note(
      warningOf(done) ||
        (await said) ||
        (version
          ? `${subject} is published as version ${version}.`
          : `${plural(done.changed, "change")} published.`),
      large ? ["Undo in the timeline", () => (location.hash = timeline)] : undoing(items, done),
    );
    return done;
  }
  function alreadyDone(e) {
    if (!isRepeated(e)) throw e;
    recheck();
    note(e.message + (atField.hidden ? "" : " The draft is not scheduled yet."));
    return {};
  }
  draw();
  const form = [verdicts, emergency.node, field("Reason", why), options, atField];
  return dialog({
    title: `${verb} ${subject}?`,
    sheet: true,
    action: verb,
    submit: () => submit().catch(alreadyDone),
    body: [
      summary && h("p", {}, summary),
      plan && total > 1 && h("p", {}, `${plural(total, "change")}: ${kindsOf(plan)}.`),
      total > 3 ? [form, changes] : [changes, form],
    ],
    other: {
      action: "Save as draft",
      submit: async () => (await requireSeen(second), propose().catch(alreadyDone)),
    },
    begun(...buttons) {
      [go, second] = buttons;
      label();
      judging = judge();
    },
  });
}

/**
 * Summarizes a plan, as in "2 added, 1 changed".
 * @param {{added: number, changed: number, removed: number}} plan
 */
export const kindsOf = (plan) =>
  [
    [plan.added, "added"],
    [plan.changed - plan.added - plan.removed, "changed"],
    [plan.removed, "removed"],
  ]
    .filter(([n]) => n)
    .map(([n, word]) => `${count(n)} ${word}`)
    .join(", ");
