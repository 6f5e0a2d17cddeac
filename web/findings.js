// Turns the findings of /v1/doctor, and the state of clients, into the problems of the overview.
import { plural, sentence } from "./dom.js";
import { address } from "./view.js";

/**
 * @typedef {import("./health.js").Problem} Problem
 * @typedef {{check: string, severity: string, title: string, action: string,
 *   since?: string, repeats?: boolean, service?: string, namespace?: string,
 *   environments?: string[]}} Finding
 * @typedef {{checks: string[], member?: string, reason: string}} Gap
 * @typedef {{writable: boolean, copy?: boolean, members: any[], findings: Finding[],
 *   not_checked: Gap[], cluster_ca?: boolean, summary: string, writes: string,
 *   limits: import("./limits.js").Use[]}} Report
 */

/** @type {Record<string, string>} */
const TONES = { error: "bad", warning: "warn", advice: "idle" };
/** @type {Record<string, {view: string, action: string}>} */
const VIEW_OF_CHECK = {
  seal: { view: "secrets", action: "See the seal" },
  sinks: { view: "sinks", action: "See sinks" },
  regions: { view: "regions", action: "See regions" },
  services: { view: "services", action: "See services" },
  guards: { view: "rules", action: "See guards" },
};
const QUORUM_RUNBOOK = {
  href: "manual.html?page=runbooks/lost-quorum.md",
  action: "Open the runbook",
};

/** @type {(f: Finding) => Problem} */
function toProblem(f) {
  const where = VIEW_OF_CHECK[f.check];
  return {
    tone: TONES[f.severity],
    title: f.title,
    more: f.action,
    since: f.since,
    about: f.check,
    ...(where && { ...where, href: `#/${where.view}` }),
    ...(f.service &&
      f.severity !== "advice" && {
        href: address("services", { service: f.service, ns: f.namespace }),
        action: "See instances",
      }),
    ...(f.check === "quorum" && QUORUM_RUNBOOK),
  };
}

/** @type {(counts: {failed?: number, behind?: number, needs_restart?: number}) => Problem[]} */
function ofClients({ failed = 0, behind = 0, needs_restart = 0 }) {
  const to = (/** @type {string} */ state) => ({
    href: `#/deliveries?state=${state}`,
    action: "See clients",
    about: "clients",
    view: "deliveries",
  });
  const problems = [];
  if (failed > 0)
    problems.push({
      tone: "bad",
      title: `${plural(failed, "client")} could not apply a change`,
      more: "The previous values are still in use.",
      ...to("failed"),
    });
  if (needs_restart > 0)
    problems.push({
      tone: "warn",
      title: `${plural(needs_restart, "client needs", "clients need")} a restart`,
      more: "The previous values are in use until then.",
      ...to("needs_restart"),
    });
  if (behind > 0)
    problems.push({
      tone: "warn",
      title: `${plural(behind, "client is", "clients are")} behind`,
      more: "The newest revision has not been acknowledged.",
      ...to("behind"),
    });
  return problems;
}

/**
 * Advice has the tone "idle", and does not count as a problem.
 * @param {Report | null} report
 * @param {any} clients the answer of /v1/deliveries, or null
 * @param {boolean} reachable
 * @param {boolean} signedOut
 * @returns {Problem[]}
 */
export function findings(report, clients, reachable, signedOut) {
  if (report) {
    const shown = report.findings.filter((f) => !f.repeats);
    return [...shown.map(toProblem), ...ofClients(clients?.counts || {})];
  }
  if (signedOut)
    return [
      {
        tone: "warn",
        title: "You are signed out",
        more: "Sign in to see the state of the cluster.",
        signIn: true,
      },
    ];
  return [
    reachable
      ? {
          tone: "warn",
          title: "The state of the cluster is unknown",
          more: "This member did not report it. Run confman doctor to see why.",
        }
      : {
          tone: "bad",
          title: "This member does not answer",
          more: "Check that it is running, or open the web UI of another member.",
        },
  ];
}

/** @type {(report: Report | null) => Problem[]} */
export const gaps = (report) =>
  (report?.not_checked || []).map((g) => ({
    tone: "idle",
    title: `Not checked${g.member ? ` on ${g.member}` : ""}: ${g.checks.join(", ")}`,
    more: sentence(g.reason),
  }));
