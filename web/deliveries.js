// Who runs what: subscribed clients, and the revision that each says it runs.
import { h, button, count, debounced, plural, since } from "./dom.js";
import { environments, reachedBy } from "./environments.js";
import { get, peek, queryOf } from "./http.js";
import {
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
  search,
  segments,
  select,
  state,
  stated,
  table,
  update,
} from "./parts.js";
import { grantedPrefixes, mayAll } from "./rights.js";
import { urlOf } from "./store.js";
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

const total = (counts) => Object.keys(STATES).reduce((n, x) => n + (counts[x] ?? 0), 0);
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

// The server answers who hears of a key. Of those, clients of an environment that overrides it do
// not use it, and a client that is behind with other keys may run the newest value of this one.
async function narrow(page, { key, flags, environment }) {
  const all = page.clients.flatMap((c) => c.subscriptions),
    asked = new Map();
  const reached = all.some((s) => s.environment !== environment)
    ? await reachedBy(key ? "config" : "flag", key || flags, environment)
    : [environment];
  function revisionAt(s, revision) {
    const url = urlOf("config", key, s.environment, { revision });
    if (!asked.has(url))
      asked.set(
        url,
        // A value with references can change while its revision stays the same.
        peek(url).then((x) => x && !JSON.stringify(x.value).includes("${") && x.revision),
      );
    return asked.get(url);
  }
  function tally(step) {
    for (const c of page.clients.filter((x) => x.connected))
      page.counts[Object.keys(STATES).find((x) => c.subscriptions.some((s) => s.state === x))] +=
        step;
  }
  tally(-1);
  for (const s of all.filter((x) => key && x.revision && /behind|failed|restart/.test(x.state))) {
    if (s.old_secret) continue;
    const [then, now] = await Promise.all([revisionAt(s, s.revision), revisionAt(s)]);
    if (now && then === now)
      Object.assign(s, { state: "running", error: undefined, restart: undefined });
  }
  for (const c of page.clients)
    c.subscriptions = c.subscriptions.filter((s) => reached.includes(s.environment));
  page.clients = page.clients.filter((c) => c.subscriptions.length);
  tally(1);
  return page;
}

/** The clients that use one config or flag, or null if that cannot be read. */
export async function clientsOf(about) {
  const page = await peek(`/v1/deliveries?${queryOf({ ...about, limit: 1000 })}`);
  return page && narrow(page, about);
}

/** "Read by" in a drawer, kept up to date until stop. about: {key or flags, environment}. */
export function readBy(view, about) {
  const node = h("div", { class: "group" });
  const stop = view.listen({ topic: "deliveries", ...about }, async () => {
    const page = await clientsOf(about);
    if (!page) return;

    const { behind, failed, silent, needs_restart = 0 } = page.counts,
      n = total(page.counts),
      old = behind + failed + needs_restart;
    const names = [...new Set(page.clients.filter((c) => c.connected).map((c) => c.client))];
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
                  `${names.length > NAMED_MAX ? " and others" : ""}: ${plural(n, "instance")}. `,
                link("See which", href),
              ),
              old
                ? stated("warn", `${plural(old, "still runs", "still run")} an old value.`)
                : silent
                  ? stated("idle", `${plural(silent, "has", "have")} not reported a version.`)
                  : stated("good", "All run the newest version."),
            ]
          : hint("No named client subscribes to it."),
        !page.complete && hint(`${unanswered(page)} did not answer; its clients are not counted.`),
      ),
    );
  });
  return { node, stop };
}

// What a subscription runs: the value of one config, or the values that it has not taken yet.
function runs(s, found) {
  const shown = (v) => (v ? previewOf(v) : "nothing");
  if (found?.type)
    return h(
      "span",
      { class: "with runs" },
      cut(shown(found), "mono"),
      chip(`version ${found.version}`),
    );
  if (!found?.items.length)
    return s.revision
      ? hint(`revision ${count(s.revision)}`, found?.items && ", same stored values as now")
      : "–";
  return h(
    "div",
    { class: "group runs" },
    found.items
      .slice(0, NAMED_MAX)
      .map((x) =>
        h(
          "span",
          {},
          link(x.key, address("configs", { key: x.key, environment: s.environment })),
          ` is still ${shown(x.from)}`,
          hint(`, not ${shown(x.to)}`),
        ),
      ),
    found.items.length > NAMED_MAX && hint(`and ${count(found.items.length - NAMED_MAX)} more`),
  );
}
function runsUrl({ revision, environment, prefix, own = false, ...s }, key = s.key) {
  if (key) return urlOf("config", key, environment, { revision, own });
  return (
    prefix !== undefined &&
    s.state !== "running" &&
    `/v1/diff?${new URLSearchParams({ prefix, environment, own, from: revision })}`
  );
}

function row(c, s, found) {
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
    s.old_secret
      ? h(
          "div",
          { class: "group runs" },
          "An old version of a secret",
          found?.items?.length > 0 && runs(s, found),
        )
      : runs(s, found),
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
  async function rowsOf(page, wanted) {
    const { key } = about(),
      values = new Map(),
      rank = ([c, s]) => (c.connected ? Object.keys(STATES).indexOf(s.state) : 9);
    const pairs = page.clients
      .flatMap((c) => c.subscriptions.map((s) => [c, s]))
      .filter(([, s]) => !wanted || s.state === wanted);
    return Promise.all(
      pairs
        .sort((a, b) => rank(a) - rank(b))
        .map(async ([c, s]) => {
          const url = s.revision && runsUrl(s, key);
          if (url && !values.has(url)) values.set(url, peek(url));
          return row(c, s, await values.get(url));
        }),
    );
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
      wanted = view.get("state"),
      { key, environment } = about();
    try {
      const whole = await readPages(""),
        page = wanted && whole.next_page_token ? await readPages(wanted) : whole;
      if (key && environment) await narrow(whole, about());
      const rows = await rowsOf(page, wanted),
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
