// Who runs what: subscribed clients, and the values that the server says each runs.
import { h, button, count, debounced, plural, since } from "./dom.js";
import { environments } from "./environments.js";
import { get, peek, queryOf } from "./http.js";
import {
  banner,
  bar,
  card,
  chip,
  empty,
  failure,
  group,
  head,
  hint,
  input,
  line,
  link,
  search,
  segments,
  select,
  state,
  stated,
  table,
  update,
} from "./parts.js";
import { grantedPrefixes, mayAll } from "./rights.js";
import { previewOf } from "./value.js";
import { address } from "./view.js";

const PAGE = 200,
  PAUSE_MS = 250,
  NAMED_MAX = 3;
const STATES = {
  failed: ["bad", "Failed"],
  needs_restart: ["warn", "Needs a restart"],
  behind: ["warn", "Behind"],
  silent: ["idle", "No report"],
  running: ["good", "Up to date"],
};
const KINDS = [
  ["", "Configs by prefix"],
  ["key", "One config"],
  ["flags", "Flags by prefix"],
];

const unanswered = (page) =>
  page.members
    .filter((m) => !m.answered)
    .map((m) => m.name)
    .join(", ");
const scopeOf = (s) =>
  s.key ??
  (s.prefix !== undefined
    ? s.prefix
      ? `${s.prefix}…`
      : "all configs"
    : s.flags
      ? `flags ${s.flags}…`
      : "all flags");

/**
 * The clients that use one config or flag, or null if that cannot be read.
 * @param {{key?: string, flags?: string, environment: string}} about
 */
export async function clientsOf(about) {
  const page = await peek(`/v1/deliveries?${queryOf({ ...about, limit: 1000 })}`);
  if (!page) return null;
  for (const c of page.clients) c.subscriptions = c.subscriptions.filter((s) => !s.overridden);
  return { ...page, clients: page.clients.filter((c) => c.subscriptions.length) };
}

/**
 * Says in one sentence whether the connected clients of one config or flag are up to date.
 * @param {any[]} clients @param {any} page
 */
function verdictOn(clients, page) {
  /** @type {(test: (s: any) => boolean) => number} */
  const having = (test) => clients.filter((c) => c.subscriptions.some(test)).length;
  const { behind, failed, needs_restart } = page.counts;
  const undone = having((s) => s.values?.[0].runs?.rolled_back),
    old = having((s) => s.revision && !(s.values?.[0].current ?? s.state === "running")),
    staged = having((s) => s.values?.[0].runs?.rollout),
    silent = having((s) => !s.revision);
  if (undone)
    return stated("bad", `${plural(undone, "still runs", "still run")} a rolled-back value.`);
  if (old) return stated("warn", `${plural(old, "still runs", "still run")} an old value.`);
  if (page.next_page_token && behind + failed + needs_restart)
    return stated("warn", "Some have not applied their latest changes.");
  if (staged) return stated("hold", `${plural(staged, "runs", "run")} the value of a rollout.`);
  if (silent) return stated("idle", `${plural(silent, "has", "have")} not reported a version.`);
  return page.complete && stated("good", "All run the newest version.");
}

/** "Read by" in a drawer, kept up to date until stop. about: {key or flags, environment}. */
export function readBy(view, about) {
  const node = h("div", { class: "group" });
  const stop = view.listen({ topic: "deliveries", ...about }, async () => {
    const page = await clientsOf(about);
    if (!page) return;

    const clients = page.clients.filter((c) => c.connected),
      n = clients.length,
      names = [...new Set(clients.map((c) => c.client))];
    const href = address("deliveries", {
      kind: about.key ? "key" : "flags",
      find: about.key || about.flags,
      environment: about.environment,
    });
    update(
      node,
      group(
        "Read by",
        n
          ? [
              h(
                "p",
                {},
                `${names.slice(0, NAMED_MAX).join(", ")}` +
                  `${names.length > NAMED_MAX ? " and others" : ""}: ` +
                  `${page.next_page_token ? "at least " : ""}${plural(n, "instance")}. `,
                link("See which", href),
              ),
              verdictOn(clients, page),
            ]
          : hint("No named client subscribes to it."),
        !page.complete && hint(`${unanswered(page)} did not answer; its clients are not counted.`),
      ),
    );
  });
  return { node, stop };
}

/** @param {any} served a config as a client gets it; undefined if it is unknown or hidden */
function shown(served) {
  if (!served) return "unknown";
  if (served.absent) return "nothing";
  return "preview" in served ? `${served.preview}…` : previewOf(served);
}

/** @param {any} served */
function origin(served) {
  if (!served?.rollout) return served?.version && chip(`version ${served.version}`);
  const text = `rollout ${served.rollout}${served.rolled_back ? ", rolled back" : ""}`;
  return link(text, address("rollouts", { id: served.rollout }));
}

/**
 * What a subscription runs: one config's value, or those that are old or come from a rollout.
 * @param {any} s @param {boolean} one
 */
function runs(s, one) {
  if (!s.values?.length && !s.old_secret)
    return s.revision ? hint(`revision ${count(s.revision)}`) : "–";
  /** @param {any} v */
  const described = (v) =>
    h(
      "span",
      {},
      !one && link(v.key, address("configs", { key: v.key, environment: s.environment })),
      one
        ? h("span", { class: "mono" }, shown(v.runs))
        : ` is ${v.current ? "" : "still "}${shown(v.runs)}`,
      v.wanted && hint(`, not ${shown(v.wanted)}`),
      (one || v.runs?.rollout) && [" ", origin(v.runs)],
    );
  return h(
    "div",
    { class: "group runs" },
    s.old_secret && "An old version of a secret",
    s.values?.map(described),
    s.more_values && hint(`and ${count(s.more_values)} more`),
  );
}

/** @param {any} c @param {any} s @param {boolean} one */
function row(c, s, one) {
  const [tone, text] = (c.connected && STATES[s.state]) || ["idle", "Gone"],
    time = c.connected ? s.revision_since || c.connected_at : c.gone_at;
  return [
    line(
      h("b", {}, c.client),
      hint(c.user ? `${c.instance} as ${c.user}` : c.instance),
      Object.entries(c.labels || {}).map(([k, v]) => chip(`${k} ${v}`)),
    ),
    stated(tone, [text, s.error || restartReason(s.restart)].filter(Boolean).join(": ")),
    h("span", {}, scopeOf(s), hint(` in ${s.environment}`)),
    runs(s, one),
    hint(since(time, "")),
  ];
}

/** @param {import("./view.js").View} view */
export async function deliveries(view) {
  const names = (await environments(view.get("environment"))).map((x) => x.name);
  if (view.closed) return;
  if (view.get("key")) view.set({ kind: "key", find: view.get("key"), key: "" });
  const own =
    !mayAll() && !view.get("environment") && names.findLast((x) => grantedPrefixes(x).length);
  if (own) view.set({ environment: own, find: grantedPrefixes(own)[0] });
  const body = h("div", { class: "stack" }),
    filters = bar();
  const client = input("", {
    placeholder: "Any client",
    "aria-label": "Client",
    size: 12,
    oninput: () => view.set({ client: client.value }),
  });
  const kinds = select("About", KINDS, "", (kind) => view.set({ kind }));
  const where = select("Environment", [["", "All environments"], ...names], "", (environment) =>
    view.set({ environment }),
  );
  let limit = PAGE,
    asked = 0,
    stop = null;
  view.root.append(
    head("Who runs what", "Subscribed clients and the versions that they run"),
    bar(search(view, "Key or prefix"), kinds, where, client),
    filters,
    body,
  );

  function about() {
    const text = view.get("find"),
      kind = view.get("kind") === "key" && !text ? "" : view.get("kind"),
      environment = view.get("environment");
    return {
      ...((text || kind || environment) && { [kind || "prefix"]: text }),
      ...(environment && { environment }),
    };
  }
  async function readPages(state) {
    const next = (page_token) =>
      get(
        `/v1/deliveries?` +
          `${queryOf({ limit: PAGE, client: view.get("client"), state, page_token })}&` +
          `${new URLSearchParams(about())}`,
      );
    const page = await next();
    while (page.next_page_token && page.clients.length < limit) {
      const more = await next(page.next_page_token);
      page.clients.push(...more.clients);
      page.next_page_token = more.next_page_token;
    }
    return page;
  }
  function rowsOf(page, wanted) {
    const rank = ([c, s]) => (c.connected ? Object.keys(STATES).indexOf(s.state) : 9);
    return page.clients
      .flatMap((c) => c.subscriptions.map((s) => [c, s]))
      .filter(([, s]) => !wanted || s.state === wanted)
      .sort((a, b) => rank(a) - rank(b))
      .map(([c, s]) => row(c, s, Boolean(about().key || s.key)));
  }
  function nobody(complete) {
    if (!complete) return empty("No clients on the members that answered", "");
    return ["find", "client", "state", "environment"].some((x) => view.get(x))
      ? empty(
          "No client matches",
          "Only clients that subscribe with a name are listed.",
          button("Clear the filters", () =>
            view.set({ find: "", client: "", state: "", environment: "", kind: "" }),
          ),
        )
      : empty(
          "No client has subscribed yet",
          "Start one like this, and it reports which values it runs.",
          h("pre", {}, "confman run --prefix shop/ -- ./your-program"),
        );
  }
  async function read() {
    const mine = ++asked,
      wanted = view.get("state");
    try {
      const whole = await readPages(""),
        page = wanted && whole.next_page_token ? await readPages(wanted) : whole;
      const rows = rowsOf(page, wanted),
        { counts } = whole;
      if (mine !== asked) return;
      const choices = Object.entries(STATES)
        .filter(([x]) => counts[x] || x === wanted)
        .map(([x, [tone, text]]) => [x, [state(tone), text], counts[x]]);
      update(
        filters,
        segments("State", [["", "All"], ...choices], wanted, (to) =>
          view.set({ state: to }),
        ),
      );
      update(
        body,
        !page.complete &&
          banner(
            "warn",
            `${unanswered(page)} did not answer; its clients are not counted.`,
            button("Try again", read, { class: "small" }),
          ),
        page.filtered &&
          h("p", { class: "hint" }, "This list has only the clients of keys that you can read."),
        card(
          "",
          rows.length
            ? table("Clients", ["Client", "State", "Subscribes to", "Runs", ">Duration"], rows)
            : nobody(page.complete),
        ),
        page.next_page_token && button("More clients", () => ((limit += PAGE), read())),
      );
    } catch (e) {
      update(body, card("", failure(e, "who runs these configs", read)));
    }
  }
  const follow = () => (
    stop?.(),
    (stop = view.listen({ topic: "deliveries", ...(view.get("environment") && about()) }, read))
  );
  const soon = debounced(PAUSE_MS, follow);
  view.watch(["find", "kind", "environment", "client", "state"], () => {
    [client.value, kinds.value, where.value] = ["client", "kind", "environment"].map((x) =>
      view.get(x),
    );
    (stop ? soon : follow)();
  });
}

/**
 * Drops the words of an SDK's message that repeat the state.
 * @param {string} [text]
 */
function restartReason(text) {
  return text?.replace(/^a restart is needed( to apply |$)/, "");
}
