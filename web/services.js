// The services view: a table of the services of all namespaces, the unhealthy ones first, and the
// instances of one service.
import {
  h,
  ago,
  button,
  clock,
  complain,
  count,
  debounced,
  dialog,
  field,
  note,
  plural,
  sentence,
  since,
} from "./dom.js";
import { health, onHealth, recheck } from "./health.js";
import { versions } from "./history.js";
import { call, get, peek, queryOf } from "./http.js";
import { List, wrapped } from "./list.js";
import {
  addButton,
  banner,
  bar,
  chip,
  cut,
  empty,
  facts,
  failure,
  group,
  head,
  hint,
  input,
  line,
  link,
  meter,
  phone,
  rowButton,
  search,
  segments,
  select,
  state,
  stated,
  update,
} from "./parts.js";
import { may, mayAllBelow, mayBelow } from "./rights.js";
import { undo } from "./rollback.js";
import { titleIn } from "./scope.js";
import { TYPING_MS, searchServer } from "./search.js";
import { servedFacts } from "./served.js";
import { addValues, eventAddress, eventLine, subjectOf } from "./timeline.js";

/**
 * @typedef {"passing" | "warning" | "critical" | "maintenance"} Health
 * @typedef {{name: string, namespace: string}} Named
 * @typedef {Named & Record<Health, number> & {instances: number, tags?: string[],
 *   more_tags?: boolean, address?: string}} Service
 * @typedef {{id: string, name: string, status: Health, output?: string, since?: string,
 *   of_host?: boolean}} Check
 * @typedef {{id: string, host: string, port: number, health: Health, zone: string, tags: string[],
 *   why: string, notice?: string, provisional?: boolean, checks: Check[],
 *   changes: Change[], node: string, metadata: Record<string, string>,
 *   certificates?: import("./served.js").Judged[]}} Instance
 * @typedef {{check: string, status: Health, output: string, since: string}} Change
 */

/** @type {Record<Health, string>} */
const TONES = { passing: "good", warning: "warn", critical: "bad", maintenance: "hold" };
/**
 * The label for each tone, worst first.
 * @type {Record<string, string>}
 */
const WORDS = { bad: "Down", warn: "Degraded", hold: "Maintenance", good: "Up" };
/** @type {Health[]} */
const FAILING = ["critical", "warning", "maintenance"];
const DEFAULT_NS = "default";
// Changes are pushed for this many namespaces. Polling finds the others, and new ones.
const FOLLOWED_MAX = 16,
  EVERY_MS = 10000;
const PROBLEMS_MAX = 4,
  EXPLAINED_MAX = 20, // the services in the worst state, for which the cause is shown
  TAGS_MAX = 3,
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
const worstServicesFirst = (all) => all.sort((a, b) => rank(toneOf(a)) - rank(toneOf(b)));
/** @type {(s: Named) => string} */
const idOf = (s) => `${s.namespace}\n${s.name}`;
/** @type {(s: Named) => string} */
const explainPath = (s) =>
  `/v1/services/${encodeURIComponent(s.name)}:explain?${queryOf({ ns: s.namespace })}`;
/** @type {(all: Instance[]) => Instance[]} */
const worstFirst = (all) => all.sort((a, b) => rank(TONES[a.health]) - rank(TONES[b.health]));

/** @type {(s: Service) => HTMLElement} */
export const serviceState = (s) => stated(toneOf(s), `${count(up(s))} of ${count(s.instances)} up`);

/**
 * Searches the services of a project, or all services.
 * @param {import("./scope.js").Project | null} project @param {string} text
 * @returns {Promise<Service[]>}
 */
export async function findServices(project, text) {
  const q = text || (project?.services.length === 1 ? project.services[0] : "");
  const { items } = await searchServer({ kind: "service", q });
  if (!project) return items;
  const namespaces = [
    ...Object.values(project.service_namespaces),
    ...(project.own ?? []).map((x) => x.full_name),
  ];
  return items.filter((s) => project.services.includes(s.name) && namespaces.includes(s.namespace));
}

/** @type {(x: Instance) => string} */
const reasonOf = (x) => x.why.replace(/^(in|out): (the check \S+ is \w+: )?/, "");

/**
 * A check's output begins with its request, which would leave no room for the cause.
 * @type {(output: string) => string}
 */
const causeFirst = (output) =>
  output.replace(/^((?:HTTP(?:\/2)?|TCP|UDP|gRPC) (?:\S+ )?\S+): (.+?)( Output: *)?$/s, "$2 ($1)");

/** @type {(instances: Instance[] | null) => {why: string, since?: string}} */
const diagnose = (instances) => {
  const [worst] = worstFirst(instances || []);
  const failing = worst && worst.checks.find((c) => c.status !== "passing");
  return {
    why: worst ? sentence(causeFirst(failing?.output || reasonOf(worst)).slice(0, 160)) : "",
    since: failing && failing.since,
  };
};

/**
 * True if one of the `nearer` environments hid each value that the event changed.
 * @type {(event: any, nearer: string[]) => Promise<boolean>}
 */
const isOverridden = async ({ changes, revision, more }, nearer) => {
  /** @type {(change: any, environment: string) => Promise<boolean>} */
  const hides = ({ kind, name }, environment) =>
    versions(kind, name, environment, revision, 1).then(
      ({ items: [own] }) => !!own && !own.deleted,
      () => false,
    );
  for (const c of changes) {
    const places = ["config", "flag"].includes(c.kind) ? nearer : [];
    if (!(await Promise.all(places.map((x) => hides(c, x)))).includes(true)) return false;
  }
  return !more;
};

/**
 * Returns the newest events that reach the first environment, or without one those of all.
 * @type {(query: string, environments: string[]) => Promise<any[]>}
 */
const readSuspects = async (query, environments) => {
  const lists = (environments.length ? environments : [""]).map(async (environment, i) => {
    const scope = environment && `&${queryOf({ environment })}`;
    /** @type {any[]} */
    const events = (await peek(`/v1/timeline?${query}${scope}`))?.items ?? [];
    const hidden = await Promise.all(events.map((e) => isOverridden(e, environments.slice(0, i))));
    return events.filter((_, k) => !hidden[k]);
  });
  const all = (await Promise.all(lists)).flat();
  return addValues(all.sort((a, b) => Date.parse(b.time) - Date.parse(a.time)).slice(0, 3));
};

/**
 * Returns the changes under the prefix "NAME/" that reached the service shortly before it failed.
 * @type {(finding?: import("./findings.js").Finding, time?: string) => Promise<any[]>}
 */
const suspects = async (finding, time) => {
  // The bound is exclusive, and a change in the millisecond of the failure counts.
  const until = Date.parse(time || "") + 1;
  if (!until || !finding) return [];
  const { service, environments = [] } = finding;
  // A draft changes nothing until it is published.
  const kind = "config,flag,secret,rollout,schema,guard,maintenance";
  const query = queryOf({ prefix: `${service}/`, kind, since: until - CAUSE_MS, until, limit: 3 });
  // Each refresh of the findings asks again, so the response is cached for a while.
  const id = `${query} ${environments}`;
  if (!suspected.has(id)) {
    suspected.set(id, readSuspects(query, environments));
    setTimeout(() => suspected.delete(id), SUSPECTS_MS);
  }
  return suspected.get(id);
};

/**
 * Formats an instance's address as the server's search does, with brackets around IPv6.
 * @param {{host: string, port: number}} instance
 */
function endpointOf({ host, port }) {
  if (!port) return host;
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Adds the cause to the server's findings about the worst services: the failing check's output, and
 * the change just before it failed.
 * @param {import("./findings.js").Report | null} report
 * @returns {Promise<Map<string, Partial<import("./health.js").Problem>>>} by the finding's title
 */
export async function explainServices(report) {
  const worst = (report?.findings || []).filter((f) => f.service && f.severity !== "advice");
  const explained = worst.slice(0, PROBLEMS_MAX).map(async (finding) => {
    const { title, service: name = "", namespace } = finding,
      found = diagnose(await peek(explainPath({ name, namespace: namespace || DEFAULT_NS }))),
      [cause] = await suspects(finding, found.since);
    const gap = cause && ago(cause.time, Date.parse(found.since || ""));
    const where = cause?.changes[0].environment;
    const began = cause
      ? ` It began ${gap} after ${subjectOf(cause)} ` +
        `changed${where ? ` in ${where}` : ""}${cause.words ? ` (${cause.words})` : ""}.`
      : "";
    const more = found.why ? { more: found.why + began } : {};
    return { title, since: found.since, cause, ...more };
  });
  return new Map((await Promise.all(explained)).map((p) => [p.title, p]));
}

/** @type {(x: Instance) => boolean} */
const isHeldByHost = (x) => x.why.startsWith("out: its host is in maintenance");

/** @param {Instance} instance @param {boolean} on */
async function maintain(instance, on) {
  const reason = input();
  const done = await dialog({
    title: on ? `Take ${endpointOf(instance)} out?` : `Put ${endpointOf(instance)} back in?`,
    action: on ? "Take out" : "Put back",
    body: on
      ? [
          h("p", {}, "Lookups skip an instance in maintenance until you put it back."),
          field("Reason", reason, "Shown to other users."),
        ]
      : h("p", {}, "Lookups return it if its checks pass and its host is not in maintenance."),
    submit: () =>
      call("PUT", "/v1/maintenance", { instance_id: instance.id, on, reason: reason.value }),
  });
  if (done) note(`${endpointOf(instance)} is ${on ? "in maintenance" : "no longer taken out"}.`);
  recheck();
}

/** @param {Instance} instance */
async function remove(instance) {
  const done = await dialog({
    title: `Remove ${endpointOf(instance)}?`,
    action: "Remove",
    danger: true,
    body: h(
      "p",
      {},
      "Lookups no longer return it. A program that registers itself can bring it back; " +
        "to keep such an instance away, take it out instead.",
    ),
    submit: () => call("POST", "/v1/deregister", { instance_id: instance.id }),
  });
  if (done) note(`${endpointOf(instance)} is removed.`);
  recheck();
}

/** @param {string} namespace */
function registerIn(namespace) {
  const ns = input(namespace);
  const [service, host, port] = [input(), input(), input("", { inputmode: "numeric" })];
  const fields = [field("Service", service), field("Host", host), field("Port", port)];
  dialog({
    title: "Register a service",
    action: "Register",
    body: [
      h("div", { class: "fields" }, fields[0], field("Namespace", ns)),
      h("div", { class: "fields" }, fields.slice(1)),
      hint(
        "This instance has no health check and counts as up. " +
          "For checks and heartbeats, use confman run --service.",
      ),
    ],
    async submit() {
      if (!service.value) fields[0].refuse("A service needs a name.");
      if (!host.value) fields[1].refuse("Enter an address or a host name.");
      if (!/^[1-9]\d*$/.test(port.value) || Number(port.value) > 65535)
        fields[2].refuse("A port is a number from 1 to 65535.");
      const named = { name: service.value, namespace: ns.value || DEFAULT_NS },
        at = { host: host.value, port: Number(port.value) };
      // Registering an instance again would remove its tags and checks.
      /** @type {Instance[]} */
      const present = await get(explainPath(named));
      if (present.some((x) => endpointOf(x) === endpointOf(at)))
        fields[1].refuse(`${named.name} has an instance at ${endpointOf(at)} already.`);
      await call("POST", "/v1/register", {
        ns: named.namespace,
        service: named.name,
        ...at,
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

/** @param {Instance} x @param {number} _ @param {Instance[]} shown */
function instanceRow(x, _, shown) {
  const out = x.health === "maintenance" && !isHeldByHost(x),
    tone = TONES[x.health];
  return h(
    "li",
    { class: "version", "aria-label": x.host },
    line(
      state(tone, WORDS[tone]),
      h("b", {}, endpointOf(x)),
      [x.zone, ...x.tags].filter(Boolean).map((t) => chip(t)),
      x.provisional && chip("provisional", "warn"),
      may("write", `confman/maintenance/${x.id}`) &&
        button(out ? "Put back…" : "Take out…", () => maintain(x, !out), {
          class: "quiet small end",
          "data-id": x.id,
        }),
      may("write", `confman/service/${x.id}`) &&
        button("Remove…", () => remove(x), { class: "quiet small" }),
    ),
    shown.some((y) => y !== x && endpointOf(y) === endpointOf(x)) &&
      hint(`This address is registered more than once. This registration is ${x.id}.`),
    x.provisional && hint("This member accepted it without a quorum. It is not committed yet."),
    tone !== "good" && h("p", {}, sentence(reasonOf(x))),
    x.notice && !x.why.includes(x.notice) ? hint(x.notice) : null,
    facts([
      ["Node", x.node],
      ...Object.entries(x.metadata),
      ...(x.certificates ?? []).flatMap(servedFacts),
    ]),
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
        "New registrations here are provisional.",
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

/** @type {(x: Instance) => string[]} */
const filterFields = (x) =>
  [endpointOf(x), x.zone, x.node, WORDS[TONES[x.health]], x.health, ...x.tags]
    .concat(Object.entries(x.metadata).map((pair) => pair.join("=")))
    .map((y) => y.toLowerCase());

/**
 * Returns the instances that contain the whole filter or match each of its terms. Among several
 * terms, one that equals a field of some instance must match exactly, so that the zone in "v2 b"
 * does not match the tag "standby".
 * @type {(instances: Instance[], find: string) => Instance[]}
 */
const filterInstances = (instances, find) => {
  const fields = instances.map(filterFields),
    known = new Set(fields.flat()),
    terms = find.split(/\s+/);
  /** @type {(texts: string[], term: string) => boolean} */
  const contains = (texts, term) => texts.some((x) => x.includes(term));
  return instances.filter(
    (_, i) =>
      contains(fields[i], find) ||
      terms.every((x) => (known.has(x) ? fields[i].includes(x) : contains(fields[i], x))),
  );
};

/**
 * Shows the open service in the drawer. Returns the function that reads it again.
 * @param {import("./view.js").View} view
 */
function serviceDrawer(view) {
  const [changes, details] = [0, 1].map(() => h("div", { class: "stack" }));
  const label = "Filter by address, tag, zone or state",
    filter = input("", { type: "search", placeholder: label, "aria-label": label });
  const opened = () => ({ name: view.get("service"), namespace: view.get("ns") || DEFAULT_NS });
  /** @type {Instance[] | null} */
  let instances = null;
  function draw() {
    if (!instances) return;
    const find = view.get("instance").trim().toLowerCase(),
      found = filterInstances(instances, find);
    filter.hidden = instances.length < 2 && !find;
    update(
      details,
      group(
        `${find && `${count(found.length)} of `}${plural(instances.length, "instance")}`,
        found.length > 0 &&
          h("ul", { class: "card rows" }, found.slice(0, INSTANCES_MAX).map(instanceRow)),
      ),
      found.length > INSTANCES_MAX &&
        hint(`The ${INSTANCES_MAX} least healthy are shown. The filter finds the others.`),
    );
  }
  async function read() {
    const s = opened();
    if (!s.name) return;
    try {
      const found = worstFirst(await get(explainPath(s))),
        report = health.report ?? (await peek("/v1/doctor")),
        isOfIt = (/** @type {any} */ f) =>
          f.service === s.name && f.namespace === (s.namespace || DEFAULT_NS),
        before = await suspects(report?.findings?.find(isOfIt), diagnose(found).since);
      if (idOf(s) !== idOf(opened())) return;
      instances = found;
      update(
        changes,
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
      );
      draw();
    } catch (e) {
      update(details, failure(e, `the service ${s.name}`, read));
    }
  }
  filter.oninput = () => view.set({ instance: filter.value });
  view.watch(["service", "ns"], () => {
    instances = null;
    filter.hidden = true;
    update(changes);
    update(details);
    if (!opened().name) return view.closeDrawer();
    view.drawer({
      title: opened().name,
      summary: `in namespace ${opened().namespace}`,
      body: [changes, filter, details],
      close: () => view.set({ service: "", ns: "", instance: "" }),
    });
    read();
  });
  view.watch(["instance"], () => ((filter.value = view.get("instance")), draw()));
  return read;
}

/** @param {import("./view.js").View} view */
export function services(view) {
  const summary = h("span"),
    filters = h("div", { class: "contents" }),
    notice = h("div", { class: "stack" });
  // A project's instances register themselves, with the key of their environment.
  const writes = !view.project && mayBelow("write", "confman/service/"),
    followed = new Set();
  /** @type {Map<string, Service> | undefined} */
  let all;
  let reasons = new Map(),
    reading = false,
    outdated = false;
  const find = () => view.get("find").trim();
  const register = () => registerIn(view.get("namespace") || DEFAULT_NS);
  /** @type {(id: string) => any} */
  const at = (id) => all?.get(id);
  /** @type {(s: Service) => object} */
  const opening = (s) => ({ service: s.name, ns: s.namespace, instance: s.address ? find() : "" });
  /** @type {(s: Service) => string} */
  const why = (s) =>
    reasons.get(idOf(s))?.why ||
    FAILING.flatMap((x) => (s[x] ? `${count(s[x])} ${WORDS[TONES[x]].toLowerCase()}` : [])).join(
      ", ",
    );
  /** @param {Service} s */
  function named(s) {
    const more = [s.namespace !== DEFAULT_NS && s.namespace, why(s) || s.address];
    return link(
      [
        state(toneOf(s), WORDS[toneOf(s)]),
        h(
          "span",
          { class: "subtitled" },
          wrapped(s.name, find().toLowerCase()),
          list.isNarrow() && cut(more.filter(Boolean).join(": "), "hint"),
        ),
      ],
      view.address(opening(s)),
      "with plain",
    );
  }
  /** @param {Service} s */
  function share(s) {
    const parts = /** @type {Health[]} */ (Object.keys(TONES)).filter((x) => s[x]);
    return h(
      "span",
      { class: "with share" },
      !phone.matches && meter(parts.map((x) => [s[x] / s.instances, TONES[x]])),
      `${count(up(s))} of ${count(s.instances)}`,
    );
  }
  /** @param {Service} s */
  function tags(s) {
    const matches = (/** @type {string} */ x) =>
      Number(Boolean(find()) && x.toLowerCase().includes(find().toLowerCase()));
    const sorted = [...(s.tags || [])].sort((a, b) => matches(b) - matches(a));
    const rest = sorted.slice(TAGS_MAX);
    return [
      [s.address || [], sorted.slice(0, TAGS_MAX)].flat().map((x) => cut(x, "chip idle tag")),
      rest.length > 0 &&
        h(
          "span",
          { class: "hint", title: rest.join(", ") },
          s.more_tags ? "…" : `+${rest.length}`,
        ),
    ];
  }
  /** @type {List} */
  const list = new List(
    view,
    "Services",
    () => [
      { title: "Service", width: "2.4fr", cell: (id) => named(at(id)) },
      {
        title: "Namespace",
        width: "7.5rem",
        minor: true,
        cell: (id) => cut(at(id).namespace, "hint"),
      },
      {
        title: phone.matches ? "Up" : "Instances up",
        width: phone.matches ? "6.5rem" : "9.5rem",
        cell: (id) => share(at(id)),
      },
      { title: "Tags", width: "1.9fr", minor: true, cell: (id) => tags(at(id)) },
      {
        title: "Problem",
        width: "2fr",
        minor: true,
        cell: (id) => h("span", { class: "wrap", title: why(at(id)) }, why(at(id))),
      },
      {
        title: "Duration",
        width: "4.5rem",
        right: true,
        minor: true,
        cell: (id) => reasons.get(id)?.since && hint(since(reasons.get(id).since, "")),
      },
    ],
    (id) => view.go(opening(at(id))),
  );
  list.node.classList.add("tall");
  view.root.append(
    head(titleIn(view, "Services"), summary, writes && addButton("Register", register)),
    notice,
    bar(search(view, "Search names, tags, addresses"), filters),
    list.node,
  );
  function nothing() {
    return find() || view.get("state") || view.get("namespace")
      ? empty(
          "No service matches",
          "",
          button("Show all", () => view.set({ find: "", state: "", namespace: "" })),
        )
      : empty(
          view.project || mayAllBelow("read", "confman/service/")
            ? "No services yet"
            : "No services that you can read",
          "Applications register their addresses here, so that clients can find healthy instances.",
          writes && addButton("Register a service", register, ""),
        );
  }
  function draw() {
    if (!all) return;
    const wanted = view.get("state"),
      namespace = view.get("namespace");
    const namespaces = [...new Set([namespace, ...[...all.values()].map((s) => s.namespace)])];
    const found = [...all.values()].filter((s) => !namespace || s.namespace === namespace);
    /** @type {import("./parts.js").Choice[]} */
    const choices = ["bad", "warn", "hold"].map((x) => [
      x,
      stated(x, WORDS[x]),
      found.filter((s) => toneOf(s) === x).length,
    ]);
    summary.textContent = found.length
      ? `${count(found.reduce((n, s) => n + up(s), 0))} of ` +
        `${count(found.reduce((n, s) => n + s.instances, 0))} instances are up`
      : "";
    update(
      filters,
      segments(
        "State",
        [["", "All", found.length], ...choices.filter((x) => x[2] || x[0] === wanted)],
        wanted,
        (to) => view.set({ state: to }),
      ),
      (namespace || namespaces.length > 2) &&
        select(
          "Namespace",
          [["", "All namespaces"], ...namespaces.filter(Boolean).sort()],
          namespace,
          (to) => view.set({ namespace: to }),
        ),
    );
    list.show(found.filter((s) => !wanted || toneOf(s) === wanted).map(idOf), nothing);
  }
  async function readAll() {
    const found = worstServicesFirst(await findServices(view.project, find()));
    const explained = found.filter((s) => toneOf(s) !== "good").slice(0, EXPLAINED_MAX);
    const answers = await Promise.all(explained.map((s) => peek(explainPath(s))));
    reasons = new Map(explained.map((s, i) => [idOf(s), diagnose(answers[i])]));
    all = new Map(found.map((s) => [idOf(s), s]));
    draw();
    for (const s of found) follow(s.namespace);
  }
  // Changes that arrive during a read cause one more read.
  async function read() {
    outdated = true;
    if (reading) return;
    reading = true;
    while (outdated && !view.closed) {
      outdated = false;
      await readAll().catch((e) => list.show([], () => failure(e, "the services", read)));
    }
    reading = false;
  }
  const readOne = serviceDrawer(view);
  /** @param {string} ns */
  function follow(ns) {
    if (followed.has(ns) || followed.size === FOLLOWED_MAX || view.closed) return;
    followed.add(ns);
    view.listen({ topic: "services", ns }, () => {
      if (ns === (view.get("ns") || DEFAULT_NS)) readOne();
      return read();
    });
  }
  if (writes) view.keys.n = register;
  view.onClose(onHealth(() => update(notice, partition())));
  view.watch(["state", "namespace"], draw);
  view.watch(["find"], debounced(TYPING_MS, read));
  view.watch(["service", "ns"], () =>
    list.choose(view.get("service") && `${view.get("ns") || DEFAULT_NS}\n${view.get("service")}`),
  );
  follow(DEFAULT_NS);
  view.every(EVERY_MS, () => (readOne(), read()));
  if (view.get("do")) (view.set({ do: "" }), register());
}
