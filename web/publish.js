// The review: what a change does, whom it reaches and what it needs; then publish or propose.
// Edits, deletions, copies, imports and rollbacks all pass through it.
import { kindsOf, whole } from "./batch.js";
import { clientsOf } from "./deliveries.js";
import { reachedBy } from "./environments.js";
import { valueDiff } from "./diff.js";
import { h, clock, count, dialog, field, note, plural, refill, sentence } from "./dom.js";
import { recheck } from "./health.js";
import { call, find, queryOf } from "./http.js";
import { checkbox, hint, input, select, verdict } from "./parts.js";
import { can } from "./rights.js";
import { urlOf } from "./store.js";

export const DRAFT_MAX = 60; // changes of one transaction or draft that has a reason
const SHOWN_MAX = 200;

/**
 * One change, in the form of a dry run's items.
 * @typedef {object} Item
 * @property {string} kind config, flag or flagset
 * @property {string} environment
 * @property {string} [key]
 * @property {any} [from] the environment's own {value, type, version}
 * @property {any} [to] {value, type}; none deletes it
 * @property {any} [inherited] what counts while the environment has none of its own
 */

/**
 * Other ways to publish than at once.
 * @type {{label: string, submit: (changes: any[], reason: string) => Promise<any>}[]}
 */
export const WAYS = [];

const changeOf = ({ kind, environment, key, from, to }) => ({
  kind,
  environment,
  key: kind === "flagset" ? undefined : key,
  if_version: from?.version ?? 0,
  ...(to ? { value: to.value, type: kind === "config" ? to.type : undefined } : { op: "delete" }),
});
const transact = (items, query, reason) =>
  call("POST", `/v1/txn?${queryOf(query)}`, {
    changes: items.map(changeOf),
    change_log: reason || undefined,
  });

/** The faults that a refusal names, each as a sentence with its place. */
export function placedFaults(e) {
  const all = e.body?.errors || [];
  const several = new Set(all.map((x) => `${x.environment}/${x.key}`)).size > 1;
  return all.map((x) => {
    const detail = x.message || x.detail;
    const inner =
      x.pointer?.startsWith("/changes/") &&
      !x.key &&
      (detail.match(/^(\/\S*): (.*)/s) || [0, "", detail]);
    const [, pointer = "", why] = inner || [0, x.pointer, detail];
    const name = pointer.slice(1);
    const text = !name
      ? sentence(why)
      : /^(it|must) /.test(why)
        ? `${name} ${why.replace(/^it /, "")}.`
        : `${name}: ${why}.`;
    return { pointer, text: several && x.key ? `${x.key} in ${x.environment}: ${text}` : text };
  });
}
export const faultsOf = (e) => placedFaults(e).map((x) => x.text);
export const withFaults = (e) => Promise.reject(Object.assign(e, { faults: faultsOf(e) }));

/**
 * What the server objects to in a value that is being typed.
 * @param {Item} item
 */
export const objections = (item) =>
  transact([item], { dry_run: "draft" }).then(
    () => [],
    (e) => ([400, 413, 422].includes(e.status) ? placedFaults(e) : []),
  );

/** @param {Item} item */
export function plannedChange({ kind, key, environment, from, to, inherited }) {
  const parent = inherited && (inherited.from || inherited.environment);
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
      h("b", {}, kind === "flagset" ? "Segments" : key),
      hint(
        `${environment ? ` in ${environment}` : ""}, ${what}`,
        from && to && from.type !== to.type && `, ${from.type} → ${to.type}`,
      ),
    ),
    valueDiff(from || inherited, to || inherited, kind === "flag"),
  );
}

// Who gets the changes: subscribed clients, and environments that inherit them.
async function audience(items) {
  const heirs = new Set(),
    clients = new Set();
  let known = false,
    complete = true;
  await Promise.all(
    items
      .filter((x) => x.kind !== "flagset")
      .map(async ({ kind, key, environment }) => {
        const about = { [kind === "flag" ? "flags" : "key"]: key, environment };
        const [page, reached] = await Promise.all([
          clientsOf(about),
          reachedBy(kind, key, environment),
        ]);
        reached.slice(1).forEach((x) => heirs.add(x));
        for (const c of page?.clients || [])
          if (c.connected) clients.add(`${c.client}\n${c.instance}`);
        known ||= Boolean(page);
        complete &&= page?.complete && !page.next_page_token;
      }),
  );
  const n = clients.size;
  return [
    heirs.size > 0 &&
      verdict("warn", `It also applies to ${[...heirs].join(", ")} by inheritance.`),
    known &&
      verdict(
        n ? "good" : "idle",
        n ? `${plural(n, "client")} will get it.` : "No named client subscribes to it.",
        !complete && " Not all clients could be counted.",
      ),
  ];
}

// Only the refusal of somebody who may write names the guard.
function approvalsNeeded(n, refusal) {
  const fault = refusal.code === "guard_approvals" && refusal.body.errors?.[0];
  const where = fault
    ? `: changes of ${fault.guard || "configs"} in ${fault.environment} are guarded`
    : "";
  return `It needs ${n ? plural(n, "approval") : "approval"}${where}.`;
}

// Replaces what each item was based on by what is there now, and says who changed it.
async function rebase(items) {
  let said = "Somebody changed this meanwhile.";
  for (const item of items.filter((x) => x.kind !== "flagset")) {
    const now = await find(
      urlOf(item.kind, item.key, item.environment, { own: true, stable: true }),
    );
    if (now?.version === item.from?.version) continue;
    item.from =
      now && (item.kind === "flag" ? { ...now, type: "json", value: now.definition } : now);
    said = now
      ? `${now.updated_by} published version ${now.version} at ${clock(now.updated_at)}.`
      : `${item.key} was deleted meanwhile.`;
  }
  return `${said} The difference now shows what you would replace.`;
}

// The items that take a published transaction back, as long as nobody changes them.
const reversed = (items, done) =>
  done.items.map((x) => {
    const item = items.find(
      (y) =>
        y.kind === x.kind &&
        (x.kind === "flagset"
          ? y.environment === x.key
          : y.environment === x.environment && y.key === x.key),
    );
    return { ...item, from: item.to && { ...item.to, version: x.version }, to: item.from };
  });
const undoing = (items, done) =>
  done.changed
    ? ["Undo", () => publishNow(reversed(items, done), "The change is undone.", false)]
    : undefined;

/**
 * Publishes without a review, as a switch does. If the server refuses, the review opens.
 * @param {Item[]} items @param {string} said
 */
export async function publishNow(items, said, undoable = true) {
  try {
    const done = await transact(items, {});
    note(said, undoable ? undoing(items, done) : undefined);
    return done;
  } catch (e) {
    if (!e.status) throw e;
    return review({ items, said });
  }
}

/** The query parameter that would get past a refusal, if there is one. */
export const consentFor = (e) =>
  ({ guard_deletes: "confirm", referred: "force", rollout_under_way: "now" })[e.code];

/**
 * Resolves with the server's answer, {draft: id}, or undefined if it was cancelled.
 * @param {object} of
 * @param {Item[]} of.items
 * @param {string} [of.verb]
 * @param {string} [of.what] is named in the title
 * @param {string} [of.said] the toast afterwards
 * @param {string} [of.summary]
 * @param {string} [of.reason] is filled in at first
 * @param {any} [of.plan] the dry run that the items come from
 * @param {(query: object, reason?: string) => Promise<any>} [of.bulk] sends a plan that does not
 *   fit one transaction
 */
export function review({
  items,
  verb = "Publish",
  what,
  said,
  summary,
  reason: suggested,
  plan,
  bulk,
}) {
  const total = plan?.changed ?? items.length;
  const large =
    total > DRAFT_MAX || plan?.truncated || items.some((x) => !/^(config|flag)/.test(x.kind));
  const send = large ? bulk : (query, reason) => transact(items, query, reason);
  const subject = what || (total === 1 ? items[0].key : plural(total, "change"));
  const changes = h("div", { class: "stack" }),
    verdicts = h(
      "ul",
      { class: "verdicts", "aria-live": "polite" },
      verdict("idle", "Checking it…"),
    );
  const why = input(suggested, {
    autofocus: true,
    maxlength: 200,
    placeholder: "Optional; kept in the history",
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
  const how = select("", [["", "All at once"], ...WAYS.map((x) => x.label)], "", () => label());
  const whenField = field("When", when),
    options = h("div", { class: "fields" }, whenField, WAYS.length > 0 && field("How", how));
  const consent = {},
    reach = large ? [] : audience(items);
  const tone = verb === "Publish" || verb === "Import" ? "primary" : "danger";
  let go,
    second,
    direct = true,
    approvals,
    judging;

  function label() {
    options.hidden = second.hidden = !direct || Boolean(large);
    whenField.hidden = Boolean(how.value);
    atField.hidden = options.hidden || whenField.hidden || !when.value;
    go.textContent = !direct ? "Propose" : atField.hidden ? verb : "Schedule";
    const proposal = verb === "Publish" ? "Propose" : `Propose to ${verb.toLowerCase()}`,
      title = `${direct ? verb : proposal} ${subject}?`;
    go.form.querySelector("h2").textContent = go.closest("dialog").ariaLabel = title;
    go.className = direct ? tone : "primary";
  }
  const draw = () =>
    refill(
      changes,
      items.slice(0, SHOWN_MAX).map(plannedChange),
      total > SHOWN_MAX && hint(`and ${count(total - SHOWN_MAX)} more`),
    );
  const refusal = (dry_run) =>
    send({ ...consent, dry_run }).then(
      (answer) => ((approvals = answer.approvals_needed), null),
      (e) => e,
    );
  async function judge() {
    const lines = [];
    let e = await refusal("true");
    if (e?.status === 412) {
      lines.push(verdict("warn", await rebase(items)));
      draw();
      e = await refusal("true");
    }
    if (e?.code === "guard_rollout" && !large) {
      lines.push(verdict("warn", "A guard requires that this goes out in waves."));
      Object.assign(how, { value: "In waves", disabled: true });
      e = await refusal("draft");
    }
    direct = e?.status !== 403 && e?.code !== "guard_approvals";
    if (!direct) {
      const proposes = items.every((x) => can("propose", x));
      const denied = e.status === 403;
      if (denied)
        lines.push(
          verdict(
            "warn",
            `You can read ${items[0].environment} but not change it.`,
            proposes && " Propose it for approval instead.",
          ),
        );
      const first = e;
      e = large
        ? new Error(`A draft holds up to ${DRAFT_MAX} configs or flags. Choose a narrower prefix.`)
        : await refusal("draft");
      if (approvals || !denied) lines.push(verdict("warn", approvalsNeeded(approvals, first)));
    }
    const faults = e && (faultsOf(e).length ? faultsOf(e) : [e.message]),
      waiver = e && consentFor(e);
    refill(
      verdicts,
      e ? faults.map((x) => verdict("bad", x)) : verdict("good", "It passes all checks."),
      lines,
      waiver &&
        h(
          "li",
          {},
          checkbox(
            waiver === "now"
              ? "End that rollout, and publish this to everybody"
              : "Delete it anyway",
            false,
            () => ((consent[waiver] = true), (judging = judge())),
          ),
        ),
    );
    go.disabled = second.disabled = e ? e.status < 500 || !direct : false;
    label();
    Promise.resolve(reach).then((more) => verdicts.append(...more.filter(Boolean)));
  }
  async function refused(e) {
    if (e.status !== 412) return withFaults(e);
    const text = await rebase(items);
    draw();
    throw new Error(text);
  }
  async function propose(time) {
    const reason = why.value.trim();
    const title = reason || `${verb === "Publish" ? "Change" : verb} ${subject}`;
    const { id } = await call("POST", `/v1/drafts?${queryOf(consent)}`, {
      title: title.slice(0, 100),
      change_log: reason || undefined,
      changes: items.map(changeOf),
    }).catch(refused);
    recheck();
    if (time)
      await call("POST", `/v1/drafts/${id}:schedule`, { at: time.toISOString() }).catch((e) => {
        throw new Error(`Draft ${id} is proposed, but not scheduled. ${e.message}`);
      });
    note(time ? `Draft ${id} is scheduled for ${clock(time)}.` : `Draft ${id} is proposed.`, [
      "Open",
      () => (location.hash = `#/drafts?id=${id}`),
    ]);
    return { draft: id };
  }
  async function submit() {
    const seen = changes.textContent + go.textContent;
    await judging;
    if (go.disabled || seen !== changes.textContent + go.textContent)
      throw new Error("Read the results of the checks first.");
    const reason = why.value.trim(),
      time = new Date(at.value);
    if (!direct) return propose();
    if (how.value)
      return WAYS.find((x) => x.label === how.value)
        .submit(items.map(changeOf), reason)
        .catch(refused);
    if (when.value)
      return time > Date.now() ? propose(time) : atField.refuse("Choose a time in the future.");
    const answer = await send({ ...consent, wait: large ? "false" : "" }, reason).catch(refused);
    const done = await whole(answer, (text) => refill(verdicts, verdict("idle", text)));
    const version = total === 1 && done.items?.[0]?.version;
    note(
      said ||
        (version
          ? `${subject} is published as version ${version}.`
          : `${plural(done.changed, "change")} published.`),
      large ? undefined : undoing(items, done),
    );
    return done;
  }
  draw();
  const form = [verdicts, field("Reason", why), options, atField];
  return dialog({
    title: `${verb} ${subject}?`,
    sheet: true,
    action: verb,
    submit,
    body: [
      summary && h("p", {}, summary),
      plan &&
        total > 1 &&
        h(
          "p",
          {},
          `${plural(total, "change")}: ${kindsOf(plan)}.`,
          large && " They are written in several transactions, even if you leave this page.",
        ),
      total > 3 ? [form, changes] : [changes, form],
    ],
    other: { action: "Save as draft", submit: () => propose() },
    begun(...buttons) {
      [go, second] = buttons;
      label();
      judging = judge();
    },
  });
}
