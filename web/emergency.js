// Emergency changes: making one in the review of a rollback, and reviewing it afterwards.
import { h, clock, field } from "./dom.js";
import { who } from "./http.js";
import { banner, checkbox, input, link } from "./parts.js";
import { mayBelow } from "./rights.js";

/**
 * The offer to skip the review. While it is accepted, `consent.emergency` is set for the checks.
 * @param {Record<string, any>} consent the query of the change
 * @param {() => void} changed
 */
export function emergencyOffer(consent, changed) {
  const why = input("", { maxlength: 200 }),
    whyField = field("What is the emergency?", why, "A second person reviews it afterwards.");
  const box = checkbox("This is an emergency: skip the review", false, (on) => {
    consent.emergency = on ? "check" : undefined;
    whyField.hidden = !on;
    changed();
  });
  const node = h("div", { class: "stack" }, box, whyField);
  node.hidden = whyField.hidden = true;
  return {
    node,
    /** @param {any} problem the refusal of the change, if any */
    update: (problem) => (node.hidden = !consent.emergency && !problem?.works_in_emergency),
    /** The query of the real change. */
    query: () =>
      consent.emergency
        ? { ...consent, emergency: why.value.trim() || whyField.refuse("Give the reason.") }
        : consent,
  };
}

/** @param {import("./scope.js").Project} project */
export const emergencyBanners = ({ name, unreviewed_emergencies: ids = [] }) =>
  ids.map((id) =>
    banner(
      "warn",
      `Emergency change ${id} awaits the review of a second person.`,
      link(`Open draft ${id}`, `#/drafts?project=${name}&id=${id}`, "button small"),
    ),
  );

/** @param {any} d the draft of an emergency change */
export function emergencyStanding(d) {
  const made = `${d.author} made this change in an emergency at ${clock(d.state_at)}.`;
  return d.emergency === "unreviewed"
    ? banner("warn", `${made} It is live, and awaits the review of a second person.`)
    : banner("good", `${made} It has been reviewed.`);
}

/** @param {any} d a draft */
export const reviewsEmergency = (d) =>
  d.emergency === "unreviewed" &&
  who().user !== d.author &&
  mayBelow("write", `confman/emergency/${d.changes[0].key.split(/[/.]/)[0]}/`);
