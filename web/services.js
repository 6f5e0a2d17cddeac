// The services view: unhealthy services with the reason, all services by name, and the instances of
// one service.
import {
  h,
  ago,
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
import { health, onHealth, recheck } from "./health.js";
import { call, get, peek, queryOf } from "./http.js";
import {
  addButton,
  banner,
  bar,
  card,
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
  meter,
  rowButton,
  search,
  segments,
  state,
  stated,
  table,
  update,
} from "./parts.js";
import { may, mayBelow } from "./rights.js";
import { undo } from "./rollback.js";
import { addValues, eventAddress, eventLine, subjectOf } from "./timeline.js";
import { address } from "./view.js";

/**
 * @typedef {"passing" | "warning" | "critical" | "maintenance"} Health
 * @typedef {{name: string, instances: number} & Record<Health, number>} Service
 * @typedef {{id: string, name: string, status: Health, output?: string, since?: string,
 *   of_host?: boolean}} Check
 * @typedef {{id: string, host: string, port: number, health: Health, zone: string, tags: string[],
 *   why: string, notice?: string, provisional?: boolean, checks: Check[],
 *   changes: Change[]}} Instance
 * @typedef {{check: string, status: Health, output: string, since: string}} Change
 */

/** @type {Record<Health, string>} */
const TONES = { passing: "good", warning: "warn", critical: "bad", maintenance: "hold" };
/**
 * The label for each tone, worst first.
 * @type {Record<string, string>}
 */
const WORDS = { bad: "Down", warn: "Degraded", hold: "Maintenance", good: "Up" };
const PROBLEMS_MAX = 4,
  EXPLAINED_MAX = 20,
  NAMES_MAX = 400,
  INSTANCES_MAX = 200;
const SUSPECTS_MS = 30e3,
  suspected = new Map();
const CAUSE_MS = 15 * 60e3; // changes this long before a failure count as possible causes

/** @type {(s: Service) => number} */
const up = (s) => s.passing + s.warning;
/** @type {(s: Service) => string} */
const toneOf = (s) =>
  s.critical && !up(s) ? "bad" : s.critical || s.warning ? "warn" : s.maintenance ? "hold" : "good";
/** @type {(tone: string) => number} */
const rank = (tone) => Object.keys(WORDS).indexOf(tone);
/** @type {(all: Service[]) => Service[]} */
const troubled = (all) =>
  all.filter((s) => toneOf(s) !== "good").sort((a, b) => rank(toneOf(a)) - rank(toneOf(b)));
/** @type {(name: string) => string} */
const explainPath = (name) => `/v1/services/${encodeURIComponent(name)}:explain`;
/** @type {(all: Instance[]) => Instance[]} */
const worstFirst = (all) => all.sort((a, b) => rank(TONES[a.health]) - rank(TONES[b.health]));

/** @type {(x: Instance) => string} */
const reasonOf = (x) => x.why.replace(/^(in|out): (the check \S+ is \w+: )?/, "");

/** @type {(instances: Instance[] | null) => {why: string, since?: string}} */
const diagnose = (instances) => {
  const [worst] = worstFirst(instances || []);
  const failing = worst && worst.checks.find((c) => c.status !== "passing");
  return {
    why: worst ? sentence(((failing && failing.output) || reasonOf(worst)).slice(0, 160)) : "",
    since: failing && failing.since,
  };
};

/**
 * Returns the changes under the prefix "NAME/" that were made shortly before the service failed.
 * @type {(name: string, time?: string) => Promise<any[]>}
 */
const suspects = async (name, time) => {
  const until = Date.parse(time || "");
  if (!until) return [];
  const query = queryOf({ prefix: `${name}/`, since: until - CAUSE_MS, until, limit: 3 });
  // This query makes the server scan all its keys, so the response is cached for a while.
  if (!suspected.has(query)) {
    suspected.set(
      query,
      peek(`/v1/timeline?${query}`).then((page) => addValues(page ? page.items : [])),
    );
    setTimeout(() => suspected.delete(query), SUSPECTS_MS);
  }
  return suspected.get(query);
};

/** @returns {Promise<import("./health.js").Problem[]>} */
export async function serviceProblems() {
  const all = troubled((await peek("/v1/services?counts=true")) || []).filter(
    (s) => toneOf(s) !== "hold",
  );
  const named = await Promise.all(
    all.slice(0, PROBLEMS_MAX).map(async (s) => {
      const found = diagnose(await peek(explainPath(s.name))),
        [cause] = await suspects(s.name, found.since);
      const gap = cause && ago(cause.time, Date.parse(found.since || ""));
      return {
        tone: toneOf(s),
        since: found.since,
        cause,
        href: address("services", { service: s.name }),
        action: "See instances",
        title:
          `${s.name} ` +
          (!up(s)
            ? "is down"
            : s.critical
              ? `has ${count(s.critical)} of ${count(s.instances)} instances down`
              : "is degraded"),
        more:
          found.why +
          (cause
            ? ` It began ${gap} after ${subjectOf(cause)} ` +
              `changed${cause.words ? ` (${cause.words})` : ""}.`
            : ""),
      };
    }),
  );
  const rest = all.slice(PROBLEMS_MAX);
  return rest.length
    ? [
        ...named,
        {
          tone: toneOf(rest[0]),
          title: `${plural(rest.length, "more service is", "more services are")} down or degraded`,
          more: "",
          href: "#/services",
          action: "See services",
        },
      ]
    : named;
}

/** @param {Instance} instance @param {boolean} on */
async function maintain(instance, on) {
  const reason = input();
  const done = await dialog({
    title: on ? `Take ${instance.host} out?` : `Put ${instance.host} back in?`,
    action: on ? "Take out" : "Put back",
    body: on
      ? [
          h("p", {}, "It gets no callers until you put it back."),
          field("Reason", reason, "Others see it."),
        ]
      : h("p", {}, "It gets callers again as soon as its checks pass."),
    submit: () =>
      call("PUT", "/v1/maintenance", { instance_id: instance.id, on, reason: reason.value }),
  });
  if (done) note(`${instance.host} is ${on ? "in maintenance" : "back"}.`);
  recheck();
}

function register() {
  const [service, host, port] = [input(), input(), input("", { inputmode: "numeric" })];
  const fields = [field("Service", service), field("Host", host), field("Port", port)];
  dialog({
    title: "Register a service",
    action: "Register",
    body: [
      fields[0],
      h("div", { class: "fields" }, fields.slice(1)),
      hint(
        "This instance has no health check and counts as up. " +
          "For checks and heartbeats, use confman service register.",
      ),
    ],
    async submit() {
      if (!service.value) fields[0].refuse("A service needs a name.");
      if (!host.value) fields[1].refuse("Enter an address or a host name.");
      if (!/^[1-9]\d*$/.test(port.value) || Number(port.value) > 65535)
        fields[2].refuse("A port is a number from 1 to 65535.");
      await call("POST", "/v1/register", {
        service: service.value,
        host: host.value,
        port: Number(port.value),
        ttl_s: 0,
      });
      note(`${service.value} is registered.`);
    },
  });
}

/**
 * Draws a check's history as a coloured bar, from its first known change until now. Each segment
 * has a tooltip with details.
 * @param {Check} c
 * @param {Change[]} changes
 */
function life(c, changes) {
  const parts = [
    ...changes.filter((x) => x.check === c.id),
    ...(c.since ? [{ ...c, since: c.since, output: c.output ?? "" }] : []),
  ];
  if (parts.length < 2) return null;
  const from = parts.map((p) => Date.parse(p.since));
  const all = Date.now() - from[0];
  return h(
    "span",
    {
      class: "meter life",
      role: "img",
      "aria-label": `${parts.length} states since ${parts[0].since}`,
    },
    parts.map((p, i) => {
      const part = h("span", {
        class: TONES[p.status],
        title: `${p.status} since ${new Date(from[i]).toLocaleString()}${
          p.output ? `: ${p.output}` : ""
        }`,
      });
      part.style.flexGrow = String(((from[i + 1] ?? Date.now()) - from[i]) / all);
      return part;
    }),
  );
}

/** @param {Instance} x */
function instanceRow(x) {
  const out = x.health === "maintenance",
    tone = TONES[x.health];
  return h(
    "li",
    { class: "version", "aria-label": x.host },
    line(
      state(tone, WORDS[tone]),
      h("b", {}, x.port ? `${x.host}:${x.port}` : x.host),
      [x.zone, ...x.tags].filter(Boolean).map((t) => chip(t)),
      x.provisional && chip("provisional", "warn"),
      may("write", `confman/maintenance/${x.id}`) &&
        button(out ? "Put back…" : "Take out…", () => maintain(x, !out), {
          class: "quiet small end",
          "data-id": x.id,
        }),
    ),
    x.provisional && hint("This member accepted it without a quorum. It is not committed yet."),
    tone !== "good" && h("p", {}, sentence(reasonOf(x))),
    x.notice && !x.why.includes(x.notice) ? hint(x.notice) : null,
    x.checks.map((c) => [
      hint(
        `${c.name || c.id}${c.of_host ? " (host)" : ""}: ${c.status}`,
        c.since && ` since ${clock(c.since)}`,
      ),
      life(c, x.changes),
      c.output && !x.why.includes(c.output) ? h("pre", {}, c.output) : null,
    ]),
  );
}

function partition() {
  const { cluster, report } = health;
  if (!cluster) return null;
  if (!cluster.leader)
    return banner(
      "warn",
      "This member is cut off from its cluster and shows its own view. " +
        "What registers here now is provisional.",
    );
  const away = (report?.members || []).filter((x) => x.state === "down");
  return (
    away.length > 0 &&
    banner(
      "warn",
      `${away.map((x) => x.name).join(", ")} does not ` +
        `answer and may know instances that are not listed here.`,
    )
  );
}

/** @param {import("./view.js").View} view */
export function services(view) {
  const summary = h("span"),
    filters = h("div", { class: "contents" });
  const [notice, body, details] = [0, 1, 2].map(() => h("div", { class: "stack" }));
  const writes = mayBelow("write", "confman/service/"),
    reasons = new Map();
  /** @type {Service[] | undefined} */
  let all;
  view.root.append(
    head("Services", summary, writes && addButton("Register", register)),
    notice,
    bar(search(view, "Search services"), filters),
    body,
  );
  /** @type {(s: Service) => HTMLElement} */
  const named = (s) =>
    link(
      [state(toneOf(s), WORDS[toneOf(s)]), cut(s.name)],
      view.address({ service: s.name }),
      `with plain ${toneOf(s)}`,
    );
  /** @param {Service} s */
  function row(s) {
    const found = reasons.get(s.name) || {};
    const parts = /** @type {Health[]} */ (Object.keys(TONES)).filter((x) => s[x]);
    return [
      named(s),
      h(
        "span",
        { class: "with share" },
        meter(parts.map((x) => [s[x] / s.instances, TONES[x]])),
        `${count(up(s))} of ${count(s.instances)}`,
      ),
      found.why,
      found.since && hint(since(found.since, "")),
    ];
  }
  function draw() {
    if (!all) return;
    const find = view.get("find").trim().toLowerCase(),
      wanted = view.get("state");
    const found = all.filter((s) => s.name.toLowerCase().includes(find)),
      shown = found.filter((s) => !wanted || toneOf(s) === wanted);
    /** @type {import("./parts.js").Choice[]} */
    const choices = ["bad", "warn", "hold"].map((x) => [
      x,
      stated(x, WORDS[x]),
      found.filter((s) => toneOf(s) === x).length,
    ]);
    const sick = troubled(shown).slice(0, NAMES_MAX);
    summary.textContent = all.length
      ? `${count(all.reduce((n, s) => n + up(s), 0))} of ` +
        `${count(all.reduce((n, s) => n + s.instances, 0))} instances are up`
      : "";
    update(
      filters,
      segments(
        "State",
        [["", "All", found.length], ...choices.filter((x) => x[2] || x[0] === wanted)],
        wanted,
        (to) => view.set({ state: to }),
      ),
    );
    if (!shown.length)
      return update(
        body,
        card(
          "",
          all.length
            ? empty(
                "No service matches",
                "",
                button("Show all", () => view.set({ find: "", state: "" })),
              )
            : empty(
                "No services yet",
                "A program registers its address, and others find its healthy instances.",
                writes && addButton("Register a service", register, ""),
              ),
        ),
      );
    update(
      body,
      sick.length > 0 &&
        card(
          "",
          table(
            "Services that are not up",
            ["Service", "Instances up", "Why", ">For"],
            sick.map(row),
          ),
        ),
      h(
        "ul",
        { class: "card names", "aria-label": "All services" },
        shown.slice(0, NAMES_MAX).map((s) => h("li", {}, named(s))),
      ),
      shown.length > NAMES_MAX && hint(`${count(shown.length - NAMES_MAX)} more: use the search.`),
    );
  }
  async function read() {
    try {
      const found = await get("/v1/services?counts=true");
      await Promise.all(
        troubled(found)
          .slice(0, EXPLAINED_MAX)
          .map(async (s) => reasons.set(s.name, diagnose(await peek(explainPath(s.name))))),
      );
      all = found;
      draw();
    } catch (e) {
      update(body, card("", failure(e, "the services", read)));
    }
  }
  async function readOne() {
    const name = view.get("service");
    if (!name) return;
    try {
      const instances = worstFirst(await get(explainPath(name))),
        before = await suspects(name, diagnose(instances).since);
      if (name !== view.get("service")) return;
      update(
        details,
        before.length > 0 &&
          group(
            "Changed shortly before",
            h(
              "ul",
              { class: "card rows" },
              before.map((e) =>
                h(
                  "li",
                  {},
                  link(eventLine(e), eventAddress(e), "with grow plain"),
                  e.undo && rowButton("Roll back…", () => undo(e).catch(complain)),
                ),
              ),
            ),
          ),
        group(
          plural(instances.length, "instance"),
          instances.length > 0 &&
            h("ul", { class: "card rows" }, instances.slice(0, INSTANCES_MAX).map(instanceRow)),
        ),
        instances.length > INSTANCES_MAX && hint(`The ${INSTANCES_MAX} least healthy are shown.`),
      );
    } catch (e) {
      update(details, failure(e, `the service ${name}`, readOne));
    }
  }
  if (writes) view.keys.n = register;
  view.onClose(onHealth(() => update(notice, partition())));
  view.watch(["find", "state"], draw);
  view.watch(["service"], () => {
    update(details);
    if (!view.get("service")) return view.closeDrawer();
    view.drawer({
      title: view.get("service"),
      body: details,
      close: () => view.set({ service: "" }),
    });
    readOne();
  });
  view.listen({ topic: "services" }, () => (read(), readOne()));
  if (view.get("do")) (view.set({ do: "" }), register());
}
