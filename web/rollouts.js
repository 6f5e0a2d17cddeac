// The rollouts view: the list, and the details of one rollout with its waves, gates and clients.
import { diffView } from "./diff.js";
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
  sentence,
  since,
} from "./dom.js";
import { call, get, peek, probe, queryOf } from "./http.js";
import { outcomeCards } from "./outcomes.js";
import {
  banner,
  card,
  cut,
  empty,
  failure,
  group,
  head,
  hint,
  input,
  line,
  link,
  meter,
  padded,
  state,
  stated,
  table,
  update,
} from "./parts.js";
import { activeRollouts } from "./rollout_marks.js";
import { duration, nounOf, reasonText, waveName } from "./rollout_start.js";
import { address } from "./view.js";

/** @typedef {Record<string, any> & Record<"waves" | "gates" | "changes" | "log", any[]>} Rollout */
/** @typedef {(verb: string, body?: object) => Promise<any>} Send */

const POLL_MS = 1000,
  CLIENTS_PAGE = 50,
  NEWS_MS = 3600000; // how long a rollback caused by a gate stays in the overview

/** @type {Record<string, [tone: string, words: string]>} */
const STATES = {
  waiting: ["idle", "Waiting"],
  going: ["good", "Running"],
  held: ["hold", "On hold"],
  paused: ["hold", "Paused"],
  done: ["good", "Done"],
  undone: ["bad", "Rolled back"],
};
/** @type {Record<string, string>} */
const TONES = {
  good: "good",
  running: "good",
  done: "good",
  holds: "hold",
  held: "hold",
  paused: "hold",
  behind: "warn",
  needs_restart: "warn",
  breaks: "bad",
  failed: "bad",
  critical: "bad",
  undone: "bad",
};
/** @type {Record<string, string>} */
const GATES = {
  clients: "Clients accept it",
  health: "Instances stay healthy",
  query: "The query stays within its limits",
  hook: "The webhook approves",
  person: "A person approves",
};
/** @type {Record<string, string>} */
const EVENTS = {
  started: "Started",
  continued: "Continued",
  resumed: "Resumed",
  approved: "Approved",
  skipped: "Skipped ahead",
  unjudged: "No verdict",
};

/** @param {Rollout} r */
const titleOf = ({ changes }) =>
  changes[0].key + (changes.length > 1 ? ` and ${changes.length - 1} more` : "");
/** @param {Rollout} r */
const environmentsOf = (r) => [...new Set(r.changes.map((c) => c.environment))].join(", ");
/** @param {Rollout} r */
const isActive = (r) => r.state !== "done" && r.state !== "undone";
/** @param {Rollout} r */
const standing = (r) =>
  STATES[r.state][1] +
  (r.wave && r.state !== "done" ? ` in wave ${r.wave} of ${r.wave_count}` : "");

/** @param {Rollout} r */
function whyOf(r) {
  if (!r.why) return "";
  if (r.state === "waiting") return sentence(`It waits ${r.why}`);
  const text = r.gate ? reasonText(r, r.why.replace(`${r.gate}: `, "")) : r.why;
  const why = r.gate === "metric" ? `${text}.` : sentence(text); // a name keeps its case
  return r.state === "held" ? `${why} It resumes automatically once that is resolved.` : why;
}

/**
 * Returns true if a later rollout has changed all keys of an earlier one.
 * @param {Rollout} later @param {Rollout} earlier
 */
function replaces(later, earlier) {
  /** @type {(r: Rollout) => string[]} */
  const keysOf = (r) =>
    r.changes.map((/** @type {any} */ c) => `${c.kind}/${c.environment}/${c.key}`);
  return later.id > earlier.id && keysOf(earlier).every((key) => keysOf(later).includes(key));
}

export async function rolloutProblems() {
  const lists = await Promise.all(
    ["state=held", "state=paused", "state=undone&limit=5"].map((x) => probe(`/v1/rollouts?${x}`)),
  );
  /** @param {Rollout} r */
  const byGate = (r) => r.gate && Date.now() - Date.parse(r.since) < NEWS_MS;
  const found = lists.flatMap((x) => x?.items || []).filter((r) => isActive(r) || byGate(r));
  /** @type {Rollout[]} */
  const done = found.every(isActive)
    ? []
    : (await peek("/v1/rollouts?state=done&limit=20"))?.items || [];
  return found
    .filter((r) => isActive(r) || !done.some((later) => replaces(later, r)))
    .map((r) => ({
      tone: r.overdue || !isActive(r) ? "warn" : "hold",
      title: `The rollout of ${titleOf(r)} is ${STATES[r.state][1].toLowerCase()}`,
      more: whyOf(r),
      href: address("rollouts", { id: r.id }),
      action: "See the rollout",
      since: r.since,
    }));
}

/** @param {any} t the unit counts of a wave or a zone */
function share(t) {
  /** @type {[number, string][]} */
  const parts = [
    [t.running / t.units, "good"],
    [t.failed / t.units, "bad"],
    [Math.max(0, t.in - t.running - t.failed) / t.units, "hold"],
  ];
  return meter(parts.filter(([fraction]) => fraction > 0));
}

/** @param {Rollout} r @param {number} number the wave's number, starting at 1 */
function waveTime(r, number) {
  const begun = r.log.find((e) => e.what === "wave" && e.wave === number);
  if (number === r.wave && r.bake_left_ms) return `${duration(r.bake_left_ms / 1000)} left`;
  if (number <= r.wave) return begun ? `Began ${clock(begun.time)}` : "";
  return isActive(r) ? `Stays ${duration(r.bake_s)}` : "Not reached";
}

/** @param {Rollout} r */
const waves = (r) =>
  h(
    "ul",
    { class: "card waves", "aria-label": "Waves" },
    r.waves.map((w, i) => {
      const current = i + 1 === r.wave && r.state !== "done";
      const unjudged = r.log.some((e) => e.what === "unjudged" && e.wave === i + 1);
      const tone = current ? TONES[r.state] || "idle" : i < r.wave && !unjudged ? "good" : "idle";
      return h(
        "li",
        { class: tone, "aria-current": current ? "step" : null },
        stated(tone, h("b", { class: "cut", title: waveName(r, w) }, waveName(r, w))),
        w.units ? share(w) : meter([[Number(i < r.wave), tone === "bad" ? "bad" : "good"]]),
        line(
          w.compares === "nothing"
            ? hint("No control group")
            : unjudged
              ? hint("No verdict")
              : h("span", {}, w.units > 0 && `${count(w.running)} of ${count(w.units)}`),
          hint(waveTime(r, i + 1)),
        ),
      );
    }),
  );

/** @type {(tone: string, title: any, more: any[], ...end: any[]) => HTMLElement} */
const reason = (tone, title, more, ...end) =>
  h(
    "li",
    {},
    state(tone),
    h(
      "div",
      { class: "grow" },
      title,
      more.map((x) => x && h("p", { class: "hint" }, x)),
    ),
    end,
  );

/** @param {Rollout} r @param {Send} send */
function gates(r, send) {
  const approve = () =>
    send("approve", { wave: r.wave }).then(
      () => note(`You have approved ${r.wave < r.wave_count ? `wave ${r.wave + 1}` : "the end"}.`),
      complain,
    );
  const used = r.gates.filter((g) => g.verdict !== "unused");
  return card(
      r.wave < r.wave_count ? `Gates before wave ${r.wave + 1}` : "Gates before the end",
      h(
          "ul",
          { class : "rows reasons" },
          r.gates.map(
              (g) => reason(
                  TONES[g.verdict] || "idle",
                  g.metric ? `The metric ${g.metric}` : GATES[g.gate],
                  [
                      (g.query || g.hook) && h("span", { class : "mono" }, g.query || g.hook),
                      !g.metric && (g.why ? sentence(reasonText(r, g.why)) : "No answer yet."),
                      g.gate === "clients" && r.reporters &&
                          `Only the clients of ${r.reporters.join(", ")} count.`,
                  ],
                  g.gate === "person" && g.verdict === "holds" && r.may.includes("approve") &&
                      button("Approve", approve, { class : "small" }),
                  ),
              ),
          ),
      hint(`${used.filter((g) => g.verdict === "good").length} of ${used.length} good`),
  );
}

/** @param {Rollout} r */
function changes(r) {
  // Text is quoted if the other side has another type.
  /** @param {...any} sides */
  function difference(...sides) {
    const isText = sides.every((v) => v === undefined || typeof v === "string");
    const [from, to] = sides.map((v) => (isText ? v : JSON.stringify(v, null, 2)) ?? null);
    return diffView(from, to);
  }
  return card(
    "Change",
    padded(
      r.change_log && h("p", {}, `“${r.change_log}”`),
      r.changes.map((c) =>
        group(
          `${c.key} in ${c.environment}`,
          difference(c.inherited_from ? c.inherited : c.from, c.to),
        ),
      ),
    ),
    r.draft && link(`Draft ${r.draft}`, address("drafts", { id: r.draft })),
  );
}

/** @param {Rollout} r @param {import("./view.js").View} view */
const whoHasIt = ({ clients, zones, by, regions = [] }, view) =>
  card(
    "Who has it",
    h(
      "ul",
      { class: "rows reach" },
      [
        { ...clients, title: regions.length ? "This region" : `All ${nounOf({ by })}s` },
        ...zones,
        ...regions,
      ].map((z) =>
        h(
          "li",
          {},
          cut(z.title || `${zones.includes(z) ? "Zone" : "Region"} ${z.name}`, "grow"),
          share(z),
          h("span", {}, count(z.in), hint(` of ${count(z.units)}`)),
        ),
      ),
      clients.others > 0 &&
        h("li", {}, hint(`Last: ${plural(clients.others, "client")} without labels`)),
    ),
    link(
      view.get("clients") ? "Hide clients" : "Show clients",
      view.address({ clients: view.get("clients") ? "" : 1 }),
    ),
  );

/** Returns the processes of all regions that have restarted or disconnected.
 * @param {Rollout} r @returns {Record<string, any>[]} */
const unstableOf = (r) => [r, ...(r.regions || [])].flatMap((region) => region.unstable || []);

/** @param {Rollout} r */
const unstableCard = (r) =>
  card(
    "Restarts and disconnections",
    h(
      "ul",
      { class: "rows reasons" },
      unstableOf(r).map((p) =>
        reason(p.crash_loop ? "bad" : "warn", p.name, [
          `${plural(p.restarts, "restart")}, ${plural(p.disconnects, "disconnection")}` +
            (p.crash_loop ? ", in a crash loop" : "") +
            (p.ended ? ", ended soon after the change" : ""),
        ]),
      ),
    ),
  );

/** @param {Rollout} r */
const events = (r) =>
  card(
    "Events",
    h(
      "ul",
      { class: "rows reasons" },
      [...r.log].reverse().map((e) => {
        const what =
          e.what === "wave" ? `Wave ${e.wave} began` : EVENTS[e.what] || STATES[e.what]?.[1];
        let why = e.why;
        if (why && e.what === "wave") why = waveName(r, { name: why });
        else if (why && !e.by) why = reasonText(r, why);
        return reason(
          TONES[e.what] || "idle",
          e.by ? `${what} by ${e.by}` : what,
          [why],
          hint(clock(e.time)),
        );
      }),
    ),
  );

/**
 * After a rollback, says whether clients still run its values.
 * @param {Rollout} r
 */
function stillRunning({ still_running: clients }) {
  if (!clients) return null;
  return [
    clients.total > 0 &&
      banner(
        "bad",
        `${plural(clients.total, "client still runs", "clients still run")} its values.`,
      ),
    clients.silent_member
      ? banner("warn", `${clients.silent_member} did not answer; its clients are not listed.`)
      : !clients.total && hint("No client reports that it still runs its values."),
  ];
}

/** @param {import("./view.js").View} view @param {string} title */
async function clientsCard(view, title) {
  const page = Number(view.get("clients")) || 1;
  const query = queryOf({ limit: CLIENTS_PAGE, offset: (page - 1) * CLIENTS_PAGE });
  /** @type {{items: any[], total: number}} */
  const { items, total } = await get(`/v1/rollouts/${Number(view.get("id"))}/clients?${query}`);
  return card(
    title,
    table(
      "Clients of the rollout",
      ["Client", "Instance", "Zone", "Value", "State"],
      items.map((c) => [
        c.client,
        c.instance,
        c.zone,
        c.has,
        stated(TONES[c.state] || "idle", c.error || c.state.replace("_", " ")),
      ]),
    ),
    page > 1 && link("Previous", view.address({ clients: page - 1 })),
    page * CLIENTS_PAGE < total && link("Next", view.address({ clients: page + 1 })),
  );
}

/** @param {Rollout} r @param {Send} send */
function actions(r, send) {
  /** @param {string} action @param {string} verb @param {string} text */
  const asking = (action, verb, text) => () => {
    const why = input("", { maxlength: 100 });
    const wave = verb === "next" ? r.wave : undefined;
    dialog({
      title: `${action}: ${titleOf(r)}`,
      body: [h("p", {}, text), field("Reason", why)],
      action,
      danger: true,
      submit: () => send(verb, { why: why.value, wave }),
    });
  };
  const paused = r.state === "paused";
  const turn = paused ? "resume" : "pause";
  return [
    r.may.includes("abort") &&
      button(
        "Roll back…",
        asking("Roll back", "abort", "All clients get the old value back at once."),
        { class: "danger-text" },
      ),
    r.may.includes(turn) &&
      button(paused ? "Resume" : "Pause", () => send(turn).catch(complain), {
        class: paused && "primary",
      }),
    !paused &&
      r.may.includes("next") &&
      button(
        "Skip ahead…",
        asking(
          "Skip ahead",
          "next",
          "The next step begins now, without waiting for the bake time or the gates.",
        ),
        { "data-wave": r.wave },
      ),
  ];
}

/** @param {import("./view.js").View} view @param {() => any} again */
async function detail(view, again) {
  const path = `/v1/rollouts/${Number(view.get("id"))}`;
  /** @type {Rollout} */
  const r = await get(path);
  /** @type {Send} */
  const send = (verb, body = {}) => call("POST", `${path}:${verb}`, body).finally(again);
  return [
    head(
      [
        link("Rollouts", address("rollouts"), "crumb"),
        h("span", { class: "crumb" }, " / "),
        titleOf(r),
      ],
      `in ${environmentsOf(r)}, by ${r.started_by}, since ${clock(r.started_at)}`,
      isActive(r) && actions(r, send),
    ),
    [
      banner(STATES[r.state][0], [h("b", {}, `${standing(r)}. `), whyOf(r)]),
      r.stopped_here && banner("bad", "This region has gone back to the old values."),
      isActive(r) &&
        !r.may.length &&
        hint(`To pause it or roll it back, ask ${r.started_by} or an approver.`),
      stillRunning(r),
      waves(r),
    ],
    outcomeCards(r),
    h(
      "div",
      { class: "railed" },
      h(
        "div",
        { class: "stack" },
        isActive(r) && gates(r, send),
        isActive(r) && view.get("clients") ? await clientsCard(view, "Clients") : null,
        r.still_running?.total ? await clientsCard(view, "Still running its values") : null,
        changes(r),
      ),
      h(
        "div",
        { class: "stack" },
        (r.clients?.units > 0 || r.regions?.length > 0) && whoHasIt(r, view),
        unstableOf(r).length > 0 && unstableCard(r),
        events(r),
      ),
    ),
  ];
}

/** @param {import("./view.js").View} view */
async function list(view) {
  /** @type {{items: Rollout[], next_before?: number}} */
  const { items, next_before } = await get(
    `/v1/rollouts?${queryOf({ before: view.get("before") })}`,
  );
  // An unfinished rollout is on the first page, however old it is.
  const active = (await activeRollouts()) || items.filter(isActive);
  const others = items.filter((r) => !active.some((x) => x.id === r.id));
  const rows = (view.get("before") ? items : [...active, ...others]).map((r) => [
    link(titleOf(r), address("rollouts", { id: r.id })),
    environmentsOf(r),
    stated(STATES[r.state][0], standing(r)),
    r.started_by,
    since(r.started_at),
  ]);
  return [
    head("Rollouts", `${count(active.length)} under way`),
    card(
      "",
      rows.length
        ? table("Rollouts", ["Change", "Environment", "State", "By", ">Started"], rows)
        : empty(
            "No rollouts yet",
            "Change a config or a flag, and choose “In waves” when you publish it.",
            link("Go to configs", address("configs"), "button"),
          ),
    ),
    next_before && link("Older rollouts", view.address({ before: next_before })),
  ];
}

/** @param {import("./view.js").View} view */
export function rollouts(view) {
  // Each section is redrawn separately, so a countdown does not replace a button under the pointer.
  const parts = [0, 1, 2, 3].map(() => h("div", { class: "stack" }));
  let reads = 0,
    drawn = 0;
  async function read() {
    const mine = ++reads;
    const shown = await (view.get("id") ? detail(view, read) : list(view)).catch((e) => [
      head("Rollouts"),
      card("", failure(e, "the rollouts")),
    ]);
    if (mine < drawn) return;
    drawn = mine;
    parts.forEach((part, i) => update(part, shown[i]));
  }
  view.root.append(...parts);
  view.watch(["id", "clients", "before"], () => reads && read());
  view.every(POLL_MS, read);
}
