// The verdict first: problems with their cause and way out, then the last hour.
import { chart } from "./chart.js";
import { h, button, bytes, clock, complain, count, plural, rate, seconds, since } from "./dom.js";
import { firstSteps } from "./first_steps.js";
import { countProblems, health, onHealth, recheck } from "./health.js";
import { login, peek, who } from "./http.js";
import { showJoining } from "./joining.js";
import { limitsCard } from "./limits.js";
import * as m from "./metrics.js";
import { card, cut, facts, group, hint, link, rowButton, state, update } from "./parts.js";
import { mayAll } from "./rights.js";
import { undo } from "./rollback.js";
import { addValues, eventAddress, eventLine, subjectOf } from "./timeline.js";

const EVERY_MS = 10000,
  RECENT = 6;
const CHARTS = [
  ["Writes/s", "writes", rate, 1, () => m.rates("etcd_debugging_mvcc_current_revision")],
  ["Reads/s", "reads", rate, 1, () => m.rates("etcd_mvcc_range_total")],
  [
    "Log sync, p99",
    "log_sync_p99_s",
    seconds,
    0.001,
    () => m.quantiles("confman_log_sync_seconds", 0.99),
  ],
  ["Events/s", "events", rate, 1, () => m.rates("etcd_debugging_mvcc_events_total")],
];

const problemRow = (p) =>
  h(
    "li",
    {},
    state(p.tone, { bad: "Error", warn: "Warning", hold: "On hold" }[p.tone]),
    h("div", { class: "grow" }, h("b", {}, p.title), h("p", { class: "hint" }, p.more)),
    h(
      "div",
      { class: "line" },
      p.href && link(p.action || "Show", p.href, "button"),
      p.signIn && button("Sign in again", () => login("").catch(complain)),
      p.cause?.undo &&
        button("Roll back…", () => undo(p.cause).catch(complain), {
          "data-revision": p.cause.revision,
        }),
      h("span", { class: "hint age" }, p.since && since(p.since, "")),
    ),
  );

const noteRow = (p) =>
  h(
    "li",
    {},
    h("div", { class: "grow" }, h("b", {}, p.title), h("p", { class: "hint" }, p.more)),
    p.href && link(p.action, p.href, "button"),
  );

const lacksQuorum = () => health.report?.findings.some((f) => f.check === "quorum");

function memberState({ id }) {
  const x = health.report?.members.find((y) => y.id === id);
  if (!x || x.state === "unknown") return ["idle", "not checked"];
  if (x.state !== "up") return ["warn", x.state === "down" ? "does not answer" : "not started"];
  const { findings } = health.report;
  const found = (check) => findings.some((f) => f.check === check && f.member === x.name);
  if (x.sealed) return ["warn", "up, sealed"];
  if (found("lag")) return ["warn", `${count(x.lag)} entries behind`];
  // A member that is cut off from the leader has a lag of 0 if it knows of no newer entries.
  if (lacksQuorum()) return ["warn", "up, no quorum"];
  if (found("members")) return ["warn", "up, with a connection problem"];
  return ["good", x.role !== "voter" ? x.role : x.lag === undefined ? "up" : "in sync"];
}

function clientsState(tone) {
  // Without a quorum, this member knows neither the newest revision nor all the clients.
  if (lacksQuorum()) return ["warn", "unknown without a quorum"];
  const { clients, counts } = health.clients,
    behind = counts.behind + counts.failed + (counts.needs_restart ?? 0);
  if (!clients.length) return [tone, mayAll() ? "none subscribed" : "none that you can see"];
  return [
    tone === "good" && !counts.running ? "idle" : tone,
    `${count(counts.running)} up to date`,
    behind > 0 && `${count(behind)} behind`,
  ];
}

function checked() {
  const row = (name, tone, text, more) =>
    h("li", {}, state(tone), cut(name, "environment"), cut(text, "grow"), hint(more));
  const toneOf = (about) => health.problems.find((p) => p.about === about)?.tone || "good";
  const end = m.now("confman_certificate_end_seconds");
  return h(
    "ul",
    { class: "rows" },
    health.cluster?.members.map((x) =>
      row(x.name || x.id, ...memberState(x), x.self && "this member"),
    ),
    health.clients?.counts && row("Clients", ...clientsState(toneOf("clients"))),
    m.now("confman_disk_free_bytes") !== undefined && [
      row("Store", toneOf("space"), plural(m.now("etcd_debugging_mvcc_keys_total"), "key")),
      row(
        "Certificate",
        end ? toneOf("certificates") : "idle",
        end ? `valid until ${clock(end * 1000)}` : "none: no TLS",
      ),
    ],
  );
}

const details = (c) => [
  group(
    "This member",
    facts([
      ["Revision", count(m.now("etcd_debugging_mvcc_current_revision"))],
      ["History from", count(Math.max(1, m.now("etcd_debugging_mvcc_compact_revision")))],
      ["Memory", bytes(m.now("process_resident_memory_bytes"))],
      ["Connections", count(m.now("confman_connections"))],
      ["Watchers", count(m.now("etcd_debugging_mvcc_watcher_total"))],
      ["Term", count(c.term)],
    ]),
  ),
  c.members.map((x) =>
    group(
      x.name || "Not started",
      facts([
        ["State", memberState(x)[1]],
        ["Release", health.report?.members.find((y) => y.id === x.id)?.release || "–"],
        ["ID", h("code", {}, x.id)],
        ["Client address", x.client || "–"],
        ["Peer address", x.peer || "–"],
      ]),
    ),
  ),
];

/** @param {import("./view.js").View} view */
export function overview(view) {
  const title = h("div", { class: "head", role: "status" }, h("h1", {}, "Overview"));
  const problems = h("ul", { class: "card rows problems", "aria-label": "Problems", hidden: true });
  const notes = h("ul", { class: "card rows advice", "aria-label": "Advice", hidden: true });
  const [recent, cluster, members] = [h("div"), h("div"), h("div", { class: "stack" })];
  const joining = h("div", { class: "stack" });
  const charts = CHARTS.map(([name, , format, least]) => chart(view, name, format, least));
  const limits = limitsCard();
  const steps = firstSteps(view);
  let session = who(),
    figures = null,
    events = [];
  view.root.append(
    title,
    problems,
    steps,
    h("section", { class: "card charts", "aria-label": "The last hour" }, charts),
    h(
      "div",
      { class: "pair" },
      card("Recent changes", recent, link("All changes", "#/timeline")),
      card(
        "Cluster",
        cluster,
        rowButton("Details", () => view.go({ members: 1 })),
      ),
    ),
    limits.node,
    notes,
  );

  // The server's hour, continued by what the page has sampled since.
  function drawCharts() {
    const until = figures ? Date.parse(figures.until) : 0;
    const marks = events.map((e) => ({ x: Date.parse(e.time), name: subjectOf(e) }));
    CHARTS.forEach(([, name, , , sampled], i) => {
      const past = (figures?.series[name] || []).map((y, k, all) => ({
        x: until - (all.length - 1 - k) * figures.step_ms,
        y: y?.rawJSON ? Number(y.rawJSON) : y, // a number such as 5e-05 arrives as raw JSON
      }));
      charts[i].show(
        [
          ...past,
          ...sampled()
            .filter((p) => p.at > until)
            .map((p) => ({ x: p.at, y: p.y })),
        ],
        i ? [] : marks,
      );
    });
  }
  function drawJoining() {
    if (view.get("members") && health.report?.cluster_ca) showJoining(joining);
  }
  function draw() {
    if (!health.known || view.closed) return;
    const n = countProblems(health.problems),
      { cluster: c, report } = health,
      leader = c?.members.find((x) => x.id === c.leader);
    update(
      title,
      h("h1", {}, n ? plural(n, "problem") : report?.summary),
      hint(
        report?.writes,
        report?.writable && leader && c.members.length > 1 && ` ${leader.name} is the leader.`,
      ),
    );
    problems.hidden = !n;
    update(problems, health.problems.map(problemRow));
    notes.hidden = !health.notes.length;
    update(notes, health.notes.map(noteRow));
    update(cluster, c && checked());
    update(members, c && details(c));
    limits.show(report?.limits || []);
    drawJoining();
    drawCharts();
  }
  view.onClose(onHealth(draw));
  view.watch(["members"], () =>
    view.get("members")
      ? view.drawer({
          title: "Cluster details",
          body: h("div", { class: "stack" }, members, joining),
          close: () => view.set({ members: "" }),
        })
      : view.closeDrawer(),
  );
  view.watch(["members"], drawJoining);
  async function read() {
    session = who();
    const [hour, page] = await Promise.all([
      peek("/v1/figures"),
      peek(`/v1/timeline?limit=${RECENT}`),
    ]);
    figures = hour || figures;
    events = page ? await addValues(page.items) : events;
    update(
      recent,
      h(
        "ul",
        { class: "rows" },
        events.map((e) =>
          h(
            "li",
            {},
            link(eventLine(e), eventAddress(e), "with grow plain"),
            h("span", { class: "hint wide-only" }, e.by),
            h("time", { class: "hint" }, clock(e.time)),
          ),
        ),
        !events.length &&
          h(
            "li",
            { class: "hint" },
            !page
              ? "The timeline cannot be read."
              : `The history has no changes${mayAll() ? "" : " that you can read"}.`,
          ),
      ),
    );
    draw();
  }
  view.every(EVERY_MS, read);
  view.onClose(onHealth(() => session !== who() && read()));
  draw();
  recheck();
}
