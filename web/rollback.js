// Rolling back to a time or a revision, and undoing an event of the timeline.
import { h, clock, dialog, field, localTime, note, orStay } from "./dom.js";
import { call, queryOf } from "./http.js";
import { checkbox, input, select } from "./parts.js";
import { TXN_MAX, review, warningOf, withFaults } from "./publish.js";
import { prefixesOf } from "./scope.js";

const HOUR_MS = 3600e3;
// No time is chosen at first, because one before a config was created deletes that config.
const TARGETS = [
  ["", "Choose…"],
  ["1", "An hour ago"],
  ["24", "Yesterday at this time"],
  ["168", "A week ago"],
  ["time", "Another time"],
  ["revision", "A revision"],
];

export const sender = (body) => (query, reason) =>
  call("POST", `/v1/rollback?${queryOf({ ...query, consistency: "local" })}`, {
    ...body,
    change_log: reason,
  });
/** What a rollback would change, also where it needs approval. */
export const planOf = (body) =>
  sender(body)({ dry_run: "draft", confirm: true, force: true }).catch(withFaults);

/** @param {any} event of /v1/timeline */
export async function undo(event) {
  // If a key has changed since the event, the review says so.
  const plan = await planOf(event.undo);
  if (!plan.changed) return note(warningOf(plan) || "This change is already rolled back.");
  const newer = await sender(event.undo)({ dry_run: "draft", confirm: true }).then(
    () => false,
    (e) => /was changed since/.test(e.message),
  );
  const [{ name, environment }] = event.changes;
  return review({
    plan,
    send: (query, reason) => sender(event.undo)(newer ? { ...query, force: true } : query, reason),
    verb: "Roll back",
    reason: `Undo of revision ${event.revision}`,
    summary:
      `This undoes what ${event.by || "anonymous"} changed at ` +
      `${clock(event.time)}${newer ? ", and newer changes too" : ""}.`,
    said:
      event.changes.length === 1 && environment
        ? `${name} is rolled back in ${environment}.`
        : "The change is rolled back.",
  });
}

/** Restores one version of a config or flag. */
export async function restore(kind, key, environment, { version, revision }) {
  const body = { kind, key, environment, revision },
    plan = await planOf(body);
  if (!plan.changed) return note(warningOf(plan) || `${key} has this value already.`);
  return review({
    plan,
    send: sender(body),
    verb: "Roll back",
    reason: `Back to version ${version}`,
    said: `${key} is rolled back to version ${version}.`,
  });
}

/** The fields that choose a time or a revision. `moment` returns it as part of a request. */
export function targetFields() {
  const target = select("", TARGETS, "", arrange),
    time = input(localTime(Date.now() - HOUR_MS), { type: "datetime-local", step: 1 }),
    revision = input("", { inputmode: "numeric" });
  const targetField = field("Back to", target),
    timeField = field("Time", time),
    revisionField = field("Revision", revision);
  function arrange() {
    timeField.hidden = target.value !== "time";
    revisionField.hidden = target.value !== "revision";
  }
  function moment() {
    if (!target.value) targetField.refuse("Choose how far to go back.");
    if (target.value === "revision")
      return /^\d+$/.test(revision.value)
        ? { revision: Number(revision.value) }
        : revisionField.refuse("A revision is a whole number.");
    if (target.value !== "time") return { time: Date.now() - target.value * HOUR_MS };
    return { time: Date.parse(time.value) || timeField.refuse("Choose a date and a time.") };
  }
  arrange();
  return { field: targetField, details: [timeField, revisionField], moment };
}

export async function rollback(kind, names, environment, below = "", project = null) {
  const choices = project ? names : [...names, ["", "All, with configs and flags"]];
  const where = select("", choices, environment, arrange);
  const { field: targetField, details, moment } = targetFields(),
    prefix = input(below);
  const advice = project ? "" : "Leave it empty for the whole environment.";
  const prefixField = field("Prefix", prefix, advice);
  const other = kind === "flag" ? "config" : "flag";
  let both = false;
  const also = checkbox(`Roll back its ${other}s too`, both, (on) => (both = on));
  // Adds the other kind to the plan, or says why it is left out.
  async function addOther(plan, body) {
    if (!where.value) return "";
    // A project's flags and configs have different prefixes.
    const isWhole = project && body.prefix === prefixesOf(project, kind)[0],
      scope = { kind: other, prefix: isWhole ? prefixesOf(project, other)[0] : body.prefix };
    const more = both && (await planOf({ ...body, ...scope }).catch((e) => e));
    plan.warning ||= more.warning;
    if (more.changed === 0) return "";
    if (!more.items || more.truncated || plan.truncated || plan.changed + more.changed > TXN_MAX)
      return (
        ` Its ${other}s are not rolled back.` +
        (more ? ` ${more.message || "There are too many changes for one step."}` : "")
      );
    for (const name of ["changed", "added", "removed"]) plan[name] += more[name];
    plan.items.push(...more.items);
    return "";
  }
  function arrange() {
    also.hidden = prefixField.hidden = !where.value;
  }
  arrange();
  await dialog({
    title: `Roll back ${kind}s`,
    action: "Review",
    body: [
      h("div", { class: "fields" }, field("Environment", where), targetField),
      details,
      prefixField,
      also,
    ],
    async submit() {
      if (project && !prefixesOf(project, kind).some((x) => prefix.value.startsWith(x)))
        prefixField.refuse(`Enter a prefix that starts with ${prefixesOf(project, kind)[0]}.`);
      const body = {
        ...moment(),
        ...(where.value
          ? { kind, environment: where.value, prefix: prefix.value }
          : { everything: true }),
      };
      const plan = await planOf(body),
        then = body.time ? clock(body.time) : `revision ${body.revision}`;
      const own = plan.items.length,
        leftOut = await addOther(plan, body);
      if (!plan.changed)
        targetField.refuse(
          warningOf(plan) ||
            `Nothing has changed here since ${then}. ` +
              `Inherited values are rolled back where they are set.${leftOut}`,
        );
      const what = where.value
        ? `${prefix.value && `${prefix.value} in `}${where.value}`
        : "everything";
      const summary =
        `Back to ${then}.` + `${plan.removed ? " Anything created since will be deleted." : ""}`;
      return orStay(
        review({
          plan,
          // A rollback covers one kind, so the two plans together are sent as a transaction.
          send: plan.items.length === own ? sender(body) : undefined,
          verb: "Roll back",
          what,
          summary: summary + leftOut,
          reason: `Back to ${then}`,
          said: `Rolled back to ${then}.`,
        }),
      );
    },
  });
}
