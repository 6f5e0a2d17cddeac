// Rolling back to a time or a revision, and undoing an event of the timeline.
import { h, clock, dialog, field, localTime, note, orStay } from "./dom.js";
import { call, queryOf } from "./http.js";
import { input, select } from "./parts.js";
import { review, withFaults } from "./publish.js";
import { withInherited } from "./environments.js";

const HOUR_MS = 3600e3;
const TARGETS = [
  ["1", "An hour ago"],
  ["24", "Yesterday at this time"],
  ["168", "A week ago"],
  ["time", "Another time"],
  ["revision", "A revision"],
];

const sender = (body) => (query, reason) =>
  call("POST", `/v1/rollback?${queryOf({ ...query, consistency: "local" })}`, {
    ...body,
    change_log: reason || undefined,
  });
/** What a rollback would change, also where it needs approval. */
export const planOf = (body) =>
  sender(body)({ dry_run: "draft", confirm: true, force: true }).catch(withFaults);

/** @param {any} event of /v1/timeline */
export async function undo(event) {
  // If a key has changed since the event, the review says so.
  const { keys, environment } = event.undo,
    plan = await planOf(event.undo);
  if (!plan.changed) return note("This change is already undone.");
  const newer = plan.items.some((x) => x.from?.revision > event.revision);
  return review({
    items: await withInherited(plan.items),
    plan,
    bulk: sender(event.undo),
    verb: "Roll back",
    summary:
      `This undoes what ${event.by || "anonymous"} changed at ` +
      `${clock(event.time)}${newer ? ", and newer changes too" : ""}.`,
    said: `${keys.length === 1 ? keys[0] : "The change"} is rolled back in ${environment}.`,
  });
}

export async function rollback(kind, names, environment, below = "") {
  const where = select("", [...names, ["", "All, with configs and flags"]], environment, arrange);
  const target = select("", TARGETS, "24", arrange);
  const prefix = input(below),
    time = input(localTime(Date.now() - HOUR_MS), { type: "datetime-local", step: 1 }),
    revision = input("", { inputmode: "numeric" });
  const prefixField = field("Prefix", prefix, `Leave it empty for all ${kind}s.`),
    targetField = field("Back to", target);
  const timeField = field("Time", time),
    revisionField = field("Revision", revision);
  function arrange() {
    prefixField.hidden = !where.value;
    timeField.hidden = target.value !== "time";
    revisionField.hidden = target.value !== "revision";
  }
  function moment() {
    if (target.value === "revision")
      return /^\d+$/.test(revision.value)
        ? { revision: Number(revision.value) }
        : revisionField.refuse("A revision is a whole number.");
    if (target.value !== "time") return { time: Date.now() - target.value * HOUR_MS };
    return { time: Date.parse(time.value) || timeField.refuse("Choose a date and a time.") };
  }
  arrange();
  await dialog({
    title: `Roll back ${kind}s`,
    action: "Review",
    body: [
      h("div", { class: "fields" }, field("Environment", where), targetField),
      timeField,
      revisionField,
      prefixField,
    ],
    async submit() {
      const body = {
        ...moment(),
        ...(where.value
          ? { kind, environment: where.value, prefix: prefix.value }
          : { everything: true }),
      };
      const plan = await planOf(body),
        then = body.time ? clock(body.time) : `revision ${body.revision}`;
      if (!plan.changed)
        targetField.refuse(
          `Nothing has changed here since ${then}. ` +
            `Inherited values are rolled back where they are set.`,
        );
      const what = where.value ? `${prefix.value || `${kind}s`} in ${where.value}` : "everything";
      const summary =
        `Back to ${then}.` + `${plan.removed ? " What was created since then is deleted." : ""}`;
      return orStay(
        review({
          items: await withInherited(plan.items),
          plan,
          bulk: sender(body),
          verb: "Roll back",
          what,
          summary,
          said: `Rolled back to ${then}.`,
        }),
      );
    },
  });
}
