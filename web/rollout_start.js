// The dialog that starts a rollout, with a preview of the clients that each wave would reach.
import { h, count, debounced, dialog, explain, field, note, plural, refill } from "./dom.js";
import { acceptRepeated, call, queryOf } from "./http.js";
import { checkbox, hint, input, select, verdict } from "./parts.js";
import { measureOf, readMetrics } from "./project_metrics.js";
import { reachVerdicts } from "./reach.js";
import { consentFor } from "./refusal.js";
import { may, mayBelow } from "./rights.js";

/** @type {import("./parts.js").Choice[]} */
const BAKES = [
  ["", "The default"],
  ["30", "30 seconds"],
  ["300", "5 minutes"],
  ["1200", "20 minutes"],
  ["3600", "1 hour"],
  ["86400", "1 day"],
];

/**
 * Parses one wave in the command line's syntax: 1, 10%, zone=a, 50%@zone=a, zone, all.
 * @param {string} word
 */
function waveOf(word) {
  const found = /^(?:([\d.]+)(%?)(?:@|$))?(?:([^\d=][^=]*)(?:=(.*))?)?$/.exec(word.trim());
  if (!found || !word.trim()) throw new Error(`“${word.trim()}” is not a wave.`);
  const [, size, percent, label, value] = found;
  return {
    ...(size && { [percent ? "percent" : "count"]: Number(size) }),
    ...(value !== undefined && { where: { [label]: value } }),
    ...(label && value === undefined && label.toLowerCase() !== "all" && { each: label }),
  };
}

/**
 * What a rollout counts: hosts, or the last label that its plan groups clients by.
 * @param {any} r
 */
export const nounOf = (r) => r.by?.slice(-1)[0] ?? "host";

/**
 * The server's names of waves are released, and use older words.
 * @type {(r: any, wave: any) => string}
 */
export const waveName = (r, wave) =>
  wave.name.replace(/^(\d+) unit/, `$1 ${nounOf(r)}`).replace(/^everybody$/, "all");

/**
 * The reasons of its gates use the same words.
 * @type {(r: any, text: string) => string}
 */
export const reasonText = (r, text) =>
  text.replace(/(?<=\b(\d+|no|a|other) )unit(?=s?\b)/g, () => nounOf(r));

/**
 * Who has the change once a wave has started, as in "2 of 3 hosts".
 * @type {(r: any, i: number) => string}
 */
function reachOf(r, i) {
  const sum = (/** @type {any[]} */ waves) => waves.reduce((n, w) => n + (w.units ?? 0), 0);
  const n = sum(r.waves.slice(0, i + 1)),
    total = sum(r.waves),
    { flags, where } = r.waves[i];
  if (flags || !total) return waveName(r, r.waves[i]);
  const share = i ? `${count(n)} of ${plural(total, nounOf(r))}` : plural(n, nounOf(r));
  return where ? `${share}, with ${waveName(r, r.waves[i])}` : share;
}

/** @param {any} r the response to a dry run */
const preview = (r) => [
  r.waves.map((/** @type {any} */ _, /** @type {number} */ i) =>
    verdict("idle", `Wave ${i + 1}: ${reachOf(r, i)}.`),
  ),
  h("li", {}, hint(`Each wave is watched for ${duration(r.bake_s)}.`)),
  reachVerdicts(r),
];

/** @param {number} s */
export const duration = (s) =>
  s < 120
    ? `${Math.ceil(s)} s`
    : s < 7200
      ? `${Math.round(s / 60)} min`
      : `${Math.round(s / 3600)} h`;

/**
 * A checkbox for each metric of the projects that a rollout changes. Those that the server has put
 * into the plan cannot be turned off.
 * @param {{changes: any[], gates: any[]}} r a dry run that asks for no gates
 * @param {Set<string>} chosen
 */
async function metricChoices(r, chosen) {
  const projects = new Set(r.changes.map((c) => c.key.split(/[./]/)[0]));
  const all = (await Promise.all([...projects].map(readMetrics))).flatMap((list) => list ?? []);
  const boxes = all.map((m) => {
    const always = r.gates.some((g) => g.metric === m.name),
      label = h("span", {}, m.name, " ", hint(always ? "always watches" : measureOf(m))),
      box = checkbox(label, always, (on) => chosen[on ? "add" : "delete"](m.name));
    box.children[0].toggleAttribute("disabled", always);
    return box;
  });
  return boxes.length > 0 && h("fieldset", {}, h("legend", {}, "Roll back if it harms"), boxes);
}

/**
 * The fields of the gates that ask another server, as far as this user may add them.
 * @param {HTMLInputElement} query @param {HTMLInputElement} max @param {HTMLInputElement} hook
 */
function outsideGates(query, max, hook) {
  const queries = may("read", "confman/outside/gate/query"),
    hooks = mayBelow("read", "confman/outside/gate/hook/"),
    lacking = [!queries && "Prometheus", !hooks && "a webhook"].filter(Boolean).join(" or ");
  return [
    queries &&
      field("Prometheus query", query, "Optional. $in matches the hosts with the new value."),
    (queries || hooks) &&
      h(
        "div",
        { class: "fields" },
        queries && field("Maximum value", max),
        hooks && field("Webhook name", hook),
      ),
    lacking && hint(`To let ${lacking} judge it, ask an administrator for permission.`),
  ];
}

/**
 * Opens the dialog. Resolves with the new rollout, or with undefined if the user cancels.
 * @param {object | ((query: object) => Promise<any>)} what {changes, change_log}, {draft}, or a
 *   request that starts the rollout with the default or the guard's plan
 * @param {{confirm?: boolean, force?: boolean}} given the refusals that the user has waived
 */
export function startRollout(what, { confirm, force } = {}) {
  /** @type {Record<string, boolean | undefined>} */
  const consent = { confirm, force };
  const isFixed = typeof what === "function";
  /** @type {Set<string>} */
  const watched = new Set();
  /** @type {(body: object, dry_run?: boolean) => Promise<any>} */
  const post = (body, dry_run) =>
    typeof what === "function"
      ? what({ ...consent, dry_run, watch: dry_run ? "" : [...watched].join(",") })
      : call("POST", `/v1/rollouts?${queryOf({ ...consent, dry_run })}`, body);
  const waves = input("", { placeholder: "1, 10%, zone, all" }),
    bake = select("", BAKES, ""),
    query = input("", { class: "mono" }),
    max = input("", { type: "number", step: "any" }),
    hook = input(),
    metrics = h("div", { class: "stack" }),
    reach = h("ul", { class: "verdicts", "aria-live": "polite" });
  let approves = false,
    asked = 0;
  const plan = () => ({
    ...what,
    waves: waves.value.trim() ? waves.value.split(",").map(waveOf) : undefined,
    bake_s: bake.value ? Number(bake.value) : undefined,
  });
  async function look() {
    const mine = ++asked;
    let shown;
    try {
      const r = await post(plan(), true);
      if (!metrics.firstChild) refill(metrics, await metricChoices(r, watched));
      shown = preview(r);
    } catch (e) {
      const { body } = /** @type {any} */ (e);
      const waiver = consentFor(e),
        waive = () => ((consent[waiver] = true), look());
      shown = [
        explain(e).map((x) => verdict("bad", x)),
        reachVerdicts(body),
        waiver in consent && h("li", {}, checkbox("Delete it anyway", false, waive)),
      ];
    }
    if (mine === asked) refill(reach, shown);
  }
  async function submit() {
    if (Boolean(query.value.trim()) !== Boolean(max.value))
      throw new Error("Enter both a query and its maximum value.");
    const gates = [
      max.value && { query: query.value, max: Number(max.value) },
      hook.value.trim() && { hook: hook.value.trim() },
      approves && { person: 1 },
      ...[...watched].map((metric) => ({ metric })),
    ].filter(Boolean);
    const r = await post({ ...plan(), gates }).catch(acceptRepeated);
    dispatchEvent(new Event("rolloutstart"));
    note(r.id ? `Rollout ${r.id} has started.` : "The rollout has started.", [
      "Open",
      () => (location.hash = `#/rollouts?${queryOf({ id: r.id })}`),
    ]);
    return r;
  }
  waves.oninput = bake.onchange = debounced(400, look);
  look();
  return dialog({
    title: "Roll out in waves",
    action: "Start",
    submit,
    body: [
      !isFixed &&
        h("div", { class: "fields" }, field("Waves", waves), field("Watch each for", bake)),
      reach,
      h("p", { class: "hint" }, "Client errors and failing health checks always roll it back."),
      metrics,
      isFixed
        ? hint("To choose other waves or gates, save it as a draft and roll that out.")
        : [
            outsideGates(query, max, hook),
            checkbox("Somebody else approves each wave", false, (on) => (approves = on)),
          ],
    ],
  });
}
