// The regions view: lag in both directions, the writes that a failure would lose, home regions, and
// conflicts.
import { h, svg, button, dialog, field, note, sentence, clock, count, plural } from "./dom.js";
import { acceptRepeated, get, call, peek, queryOf } from "./http.js";
import {
  head,
  card,
  table,
  stated,
  banner,
  empty,
  failure,
  update,
  padded,
  hint,
  cut,
  line,
  input,
  select,
  checkbox,
  addButton,
  rowButton,
} from "./parts.js";
import { mayAll } from "./rights.js";

/** @typedef {import("./view.js").View} View */

const SLOW_MS = 2000;
const WRITES_SHOWN = 200;
const MAP = { width: 460, height: 270, boxWidth: 104, boxHeight: 34, regions: 5 };

/** @type {(ms: number) => string} */
const duration = (ms) =>
  ms < 1000
    ? `${ms} ms`
    : ms < 120000
      ? `${(ms / 1000).toFixed(1)} s`
      : `${Math.round(ms / 60000)} min`;
/** @type {(r: any) => string} */
const toneOf = (r) =>
  r.state === "away" || r.state === "expelled"
    ? "bad"
    : r.state !== "up" || r.health !== "up"
      ? "hold"
      : r.lag_ms > SLOW_MS
        ? "warn"
        : "good";
/**
 * Returns the lag in ms. An idle link has no backlog, but a write still takes half a round trip.
 * @type {(r: any) => number}
 */
const lagOf = (r) => Math.max(r.lag_ms, Math.round(r.round_trip_ms / 2));
/**
 * A member counts a region's silence from its own start at the earliest.
 * @type {(r: any) => string}
 */
const lagText = (r) => (r ? `${r.state === "away" ? "≥ " : ""}${duration(lagOf(r))}` : "unknown");

// ---- the map ----

/**
 * A curved arrow between two boxes.
 * @type {(from: number[], to: number[], seen: any) => Element}
 */
const arrow = (from, to, seen) => {
  const length = Math.hypot(to[0] - from[0], to[1] - from[1]);
  const [dx, dy] = [(to[0] - from[0]) / length, (to[1] - from[1]) / length];
  const gap = Math.min(MAP.boxWidth / 2 / Math.abs(dx), MAP.boxHeight / 2 / Math.abs(dy)) + 10;
  /** @type {(along: number, aside: number) => number[]} */
  const at = (along, aside) => [
    from[0] + dx * along + dy * aside,
    from[1] + dy * along - dx * aside,
  ];
  const [end, [x, y]] = [length - gap, at(length / 2, 21 + 8 * Math.abs(dy))];
  const curve = `M${at(gap, 8)}Q${at(length / 2, 34)} ${at(end, 8)}`;
  const tip = `M${at(end - 6, 14)}L${at(end, 8)}L${at(end - 8, 6)}`;
  return svg(
    "g",
    { class: !seen ? "link unknown" : lagOf(seen) > SLOW_MS ? "link slow" : "link" },
    svg("path", { d: curve + tip }),
    svg("text", { x, y }, lagText(seen)),
  );
};

/** @type {(all: any[], views: Map<string, any>) => Element} */
const lagMap = (all, views) => {
  /** @type {(from: any, to: any) => any} */
  const seen = (from, to) =>
    views.get(to.name)?.regions.find((/** @type {any} */ r) => r.name === from.name);
  const rows = all.map((a) => [
    a.name,
    ...all.map((b) => (a === b ? "" : lagText(seen(a, b)))),
  ]);
  if (all.length > MAP.regions)
    return table("Lag", ["From", ...all.map((r) => `>To ${r.name}`)], rows);
  const turn = all.length === 2 ? -Math.PI / 2 : 0;
  const tall = all.length === 3 ? 135 : 105;
  const places = all.map((_, i) => {
    const angle = turn + (2 * Math.PI * i) / all.length;
    return [MAP.width / 2 + 170 * Math.sin(angle), 28 + tall * (1 - Math.cos(angle))];
  });
  const pairs = all.flatMap((_, i) => all.map((__, k) => [i, k])).filter(([i, k]) => i !== k);
  const words = pairs
    .map(([i, k]) => `${all[i].name} to ${all[k].name}: ${rows[i][k + 1]}`)
    .join(", ");
  return svg(
    "svg",
    {
      class: "region-map",
      viewBox: `0 0 ${MAP.width} ${MAP.height}`,
      role: "img",
      "aria-label": words || "One region",
    },
    pairs.map(([i, k]) => arrow(places[i], places[k], seen(all[i], all[k]))),
    places.map(([x, y], i) => [
      svg("rect", {
        x: x - MAP.boxWidth / 2,
        y: y - MAP.boxHeight / 2,
        width: MAP.boxWidth,
        height: MAP.boxHeight,
        rx: 6,
      }),
      svg("text", { x, y, class: "name" }, all[i].name),
    ]),
  );
};

// ---- dialogs ----

/** @param {boolean} first true if this cluster is not a region yet */
function addRegion(first) {
  const [name, peers] = [input("", { required: true }), input("", { required: true })];
  return dialog({
    title: first ? "Name this region" : "Add a region",
    body: [
      field("Name", name, "Lower-case letters, digits and hyphens, such as eu-west."),
      first
        ? null
        : field(
            "Peer addresses",
            peers,
            "HOST:PORT of its members, separated by commas. The cluster must be empty. " +
              "Its root password and its keys for secrets are replaced.",
          ),
    ],
    action: first ? "Name it" : "Add",
    submit: async () => {
      const chosen = name.value.trim(),
        { regions } = await get("/v1/regions");
      // The same request replaces the addresses of an existing region.
      if (!first && regions.some((/** @type {any} */ r) => r.name === chosen))
        throw new Error(
          `${chosen} is a region already. To change its addresses, use confman region add.`,
        );
      return call(
        "PUT",
        `/v1/regions/${encodeURIComponent(chosen)}`,
        first ? {} : { peers: peers.value.split(/[\s,]+/).filter(Boolean) },
      );
    },
  });
}

/** @type {(prefix: string) => Promise<any>} */
const currentRule = async (prefix) =>
  (await get("/v1/regions")).prefixes.find((/** @type {any} */ p) => p.prefix === prefix);

/** @param {string[]} names */
function sharePrefix(names) {
  const prefix = input("", { required: true });
  const policy = select(
    "",
    [
      ["home", "Written here, read everywhere"],
      ["replicated", "Written everywhere, the last write wins"],
      ["first-writer", "Written everywhere, the first write wins"],
      ["counter", "Counters"],
      ["bounded-counter", "Counters that stay at 0 or above"],
      ["set", "Sets"],
      ["siblings", "Siblings: concurrent writes are all kept"],
      ["max", "Numbers, the highest wins"],
      ["min", "Numbers, the lowest wins"],
    ],
    "home",
  );
  const chosen = new Set(names);
  return dialog({
    title: "Share a prefix",
    body: [
      field("Prefix", prefix),
      field("Policy", policy, "To change it later, stop sharing the prefix."),
      line(names.map((x) => checkbox(x, true, (on) => (on ? chosen.add(x) : chosen.delete(x))))),
    ],
    action: "Share",
    submit: async () => {
      // The same request changes the regions or the webhook of a shared prefix.
      if (await currentRule(prefix.value)) throw new Error(`${prefix.value} is shared already.`);
      return call("POST", "/v1/regions:share", {
        prefix: prefix.value,
        policy: policy.value,
        regions: chosen.size < names.length ? [...chosen] : undefined,
      });
    },
  });
}

/** @type {(p: any, names: string[]) => Promise<any>} */
const changePrefix = (p, names) => {
  const chosen = new Set(p.regions);
  return dialog({
    title: `Change the regions of ${p.prefix}`,
    body: [
      line(
        names.map((x) => checkbox(x, chosen.has(x), (on) => chosen[on ? "add" : "delete"](x))),
      ),
      hint(
        "A region that you take off the list deletes its copy. If you stop sharing, each region " +
          "keeps its copy as local keys. Writes pause for a few seconds. To replace a region, " +
          "add the new one first, and take the old one off in a second change.",
      ),
    ],
    action: "Change",
    submit: async () => {
      if (String((await currentRule(p.prefix))?.regions) !== String(p.regions))
        throw new Error("Somebody changed its regions meanwhile. Cancel, and open it again.");
      const force = [...p.regions].some((x) => !chosen.has(x));
      return call("POST", `/v1/regions:share?force=${force}`, {
        prefix: p.prefix,
        policy: p.policy,
        regions: [...chosen],
      });
    },
    other: {
      action: "Stop sharing",
      submit: () => call("POST", "/v1/regions:unshare", { prefix: p.prefix }),
    },
  });
};

/** @type {(p: any, self: string) => Promise<any>} */
const moveHome = (p, self) => {
  const to = select(
    "",
    p.regions.filter((/** @type {string} */ x) => x !== p.home),
    self,
  );
  let force = false;
  return dialog({
    title: `Move the home of ${p.prefix}`,
    body: [
      field("New home", to),
      checkbox(
        `Do not wait for ${p.home}. Its last writes may become conflicts.`,
        false,
        (on) => (force = on),
      ),
    ],
    action: "Move",
    submit: async () => {
      await call("POST", "/v1/regions:home", { prefix: p.prefix, region: to.value, force });
      note(`${to.value} is the home of ${p.prefix} now.`);
    },
  });
};

/** @type {(plan: any) => any[]} */
const failoverPlan = (plan) => [
  plan.down.length ? hint(`Down, as ${plan.region} sees it: ${plan.down.join(", ")}.`) : null,
  plan.moves.length ? null : hint(`There is nothing to move to ${plan.region}.`),
  plan.moves.map((/** @type {any} */ m) => h("p", {}, `${m.prefix} moves from ${m.from}.`)),
  plan.at_risk.map((/** @type {any} */ r) =>
    banner(
      "warn",
      (r.silent_ms === undefined
        ? `May be lost: the last writes of ${r.region}, for an unknown time. This member has ` +
          "not heard from it since it started."
        : `May be lost: what ${r.region} has written in the last ${duration(r.silent_ms)}, and ` +
          `${plural(r.behind, "earlier write")}.`) +
        " If it returns, they take effect, unless they conflict: see Recover.",
    ),
  ),
  plan.not_shared.map((/** @type {string} */ prefix) =>
    banner("warn", `${prefix} cannot move, because ${plan.region} does not share it.`),
  ),
  plan.rollouts.map((/** @type {any} */ r) => hint(`Rollout ${r.id} (${r.state}) continues.`)),
  plan.schedules.map((/** @type {any} */ d) =>
    h("p", {}, `Draft ${d.id}, ${d.title}, stays scheduled for `, clock(d.publish_at, true)),
  ),
];

/** @type {(names: string[], self: string) => Promise<any>} */
const failOver = async (names, self) => {
  const to = select("", names, self);
  const plan = await dialog({
    title: "Fail over",
    body: field(
      "New home",
      to,
      "It takes every prefix of a lost region. If none is lost, it takes over without loss.",
    ),
    action: "Preview",
    submit: () => call("POST", "/v1/regions:failover?dry_run=true", { region: to.value }),
  });
  if (!plan) return;
  await dialog({
    title: `Fail over to ${plan.region}`,
    body: failoverPlan(plan),
    action: plan.moves.length ? "Move" : undefined,
    danger: plan.at_risk.length > 0,
    submit: async () => {
      // Keep to the plan, even if the lost region has come back since.
      const sources = [...new Set(plan.moves.map((/** @type {any} */ m) => m.from))];
      const from = sources.length === 1 ? sources[0] : undefined;
      await call("POST", "/v1/regions:failover", { region: plan.region, from });
      note(`${plan.region} is the home now.`);
    },
  });
};

/** @type {(done: any) => any[]} */
const recoveryReport = (done) => [
  h(
    "p",
    {},
    `Conflicts dropped: ${done.dropped}. Added to counters: ${done.added}. ` +
      `Offered in drafts: ${done.drafted}. Left for review: ${done.left}.`,
  ),
  done.drafts.map((/** @type {any} */ d) =>
    h("a", { href: `#/drafts?id=${d.id}` }, `Draft ${d.id} in ${d.environment}: ${d.title}`),
  ),
  (done.applied ?? []).map((/** @type {any} */ e) =>
    hint(
      `Applied: ${e.changes.map((/** @type {any} */ c) => `${c.kind} ${c.name}`).join(", ")}` +
        `${e.more ? ` and ${e.more} more` : ""}, written ${clock(e.written_at, true)}.`,
    ),
  ),
  done.dropped_keys.map((/** @type {any} */ x) => hint(`Dropped: ${x.key}: ${x.why}.`)),
  done.refused.map((/** @type {any} */ x) => hint(`${x.key}: ${x.why}`)),
  done.unreachable.map((/** @type {string} */ x) =>
    banner("warn", `No answer from ${x}. Recover again when it is up or removed.`),
  ),
  done.removed.map((/** @type {string} */ x) =>
    hint(`${x} is removed. To bring it back, use Recover there.`),
  ),
];

/** @param {any} status */
async function recover(status) {
  const split = status.alarms.some((/** @type {any} */ a) => a.kind === "split");
  const done = await dialog({
    title: `Recover ${status.self}`,
    body: [
      split ? banner("warn", `${status.self} will take the other side's state.`) : null,
      hint(
        "This region rejoins if it must. Lost increments are added to their counters, and " +
          "conflicting configs and flags become drafts. Other conflicts stay in the list.",
      ),
    ],
    action: "Recover now",
    submit: () => call("POST", "/v1/regions:recover", {}),
  });
  if (done) await dialog({ title: "Recovery", body: recoveryReport(done), cancel: "Close" });
}

/** @type {(status: any, read: () => any) => any[]} */
const outageButtons = (status, read) => {
  const names = status.regions.map((/** @type {any} */ r) => r.name);
  return status.epoch && mayAll()
    ? [
        button("Fail over", () => failOver(names, status.self).then(read)),
        button("Recover", () => recover(status).then(read)),
      ]
    : [];
};

/** @type {(side: any) => string} */
const valueOf = (side) =>
  side?.value === undefined
    ? "(none)"
    : (side.summary ?? (typeof side.value === "string" ? side.value : JSON.stringify(side.value)));

/** @type {(side: any, source?: string) => HTMLElement} */
const excerpt = (side, source) =>
  h("span", {}, cut(valueOf(side).replace(/^(.{40}).+/su, "$1…")), " ", hint(source));

/** Shows a conflict. If the server objects to a restore, it is shown again with the objection, and
 * can then be forced. Either way, only the value that was shown is replaced.
 * @type {(c: any, objection?: string) => Promise<any>} */
const review = (c, objection) =>
  dialog({
    title: `Conflict on ${c.key}`,
    wide: true,
    body: [
      objection ? banner("warn", sentence(objection)) : null,
      c.superseded
        ? banner(
            "warn",
            "The key was written again after the conflict. Restoring overwrites that too.",
          )
        : null,
      c.may_undo_revocation
        ? banner("warn", "Restoring may bring back something that was revoked or destroyed.")
        : null,
      h("h3", {}, "Now"),
      h("pre", {}, valueOf(c.current)),
      h("h3", {}, `Replaced: by ${c.lost.author} in ${c.lost.region}`),
      h("pre", {}, valueOf(c)),
    ],
    action: objection ? "Restore anyway" : "Restore",
    danger: Boolean(objection),
    submit: async () => {
      const force = Boolean(objection || c.superseded || c.may_undo_revocation);
      const query = queryOf({ region: "*", force, unchanged_since: c.newest_stamp });
      try {
        await call("POST", `/v1/conflicts/${c.id}:restore?${query}`, {});
      } catch (/** @type {any} */ e) {
        if (force || e.status !== 412) throw e;
        return { objection: e.message };
      }
      note(`${c.key} is restored.`);
      return true;
    },
    other: { action: "Discard", submit: () => call("DELETE", `/v1/conflicts/${c.id}?region=*`) },
  }).then(async (result) =>
    result?.objection
      ? review(await get(`/v1/conflicts/${c.id}?region=any`), result.objection)
      : result,
  );

/** @type {(c: any) => boolean} */
const inReview = (c) => c.why === "expelled" || c.why === "moved";

/** Returns the writes that a region made while it was expelled or no longer the home region, oldest
 * first.
 * @param {string} region */
async function writesInReview(region) {
  const found = [];
  let page_token = "";
  do {
    const page = await get(`/v1/conflicts?${queryOf({ region: "*", page_token })}`);
    found.push(
      ...page.items.filter((/** @type {any} */ c) => inReview(c) && c.lost.region === region),
    );
    page_token = page.next_page_token;
  } while (page_token);
  return found;
}

/** Moves the deletions of each write behind its other conflicts. Deleting a set also removes its
 * elements, and restoring such a removal later would create the set again.
 * @param {any[]} conflicts */
function deletionsLast(conflicts) {
  /** @type {Map<string, any[]>} */
  const byWrite = new Map();
  for (const c of conflicts) {
    const write = c.id.slice(0, c.id.lastIndexOf("-"));
    if (!byWrite.has(write)) byWrite.set(write, []);
    byWrite.get(write)?.push(c);
  }
  return [...byWrite.values()].flatMap((all) => [
    ...all.filter((c) => !c.deleted),
    ...all.filter((c) => c.deleted),
  ]);
}

/** Restores writes in order. Later writes to a key share the outcome of the first: they overwrite
 * it if it was restored, and stay in review if it was not.
 * @param {any[]} writes */
async function restoreAll(writes) {
  /** @type {Map<string, {stamp?: string} | false>} */
  const restored = new Map();
  let done = 0;
  let dropped = 0;
  for (const c of deletionsLast(writes)) {
    const earlier = restored.get(c.key);
    if (c.kind !== "key" || earlier === false) continue;
    if (c.internal) {
      await call("DELETE", `/v1/conflicts/${c.id}?region=*`);
      dropped++;
      continue;
    }
    try {
      const force = Boolean(earlier) && !c.may_undo_revocation;
      const query = queryOf({ region: "*", force, unchanged_since: (earlier ?? c).stamp });
      restored.set(c.key, await call("POST", `/v1/conflicts/${c.id}:restore?${query}`, {}));
      done++;
    } catch (/** @type {any} */ e) {
      if (e.status !== 409 && e.status !== 412) throw e;
      restored.set(c.key, false);
    }
  }
  note(`Restored: ${done}. Left for review: ${writes.length - done - dropped}.`);
}

/** @param {string} region */
async function reviewAll(region) {
  const writes = await writesInReview(region);
  const rows = writes.map((c) => [
    cut(c.key, "mono"),
    excerpt(c.current, c.newest_stamp === c.stamp ? "" : "newer"),
    excerpt(c),
  ]);
  return dialog({
    title: `Late writes of ${region}`,
    wide: true,
    body: [
      hint(
        `${region} made them while it was expelled or no longer the home. ` +
          "They are restored oldest first. A key that has a newer value stays in the list.",
      ),
      table("Late writes", ["Key", "Now", "Late write"], rows),
    ],
    action: "Restore all",
    submit: () => restoreAll(writes),
    other: {
      action: "Discard all",
      submit: async () => {
        for (const c of writes) await call("DELETE", `/v1/conflicts/${c.id}?region=*`);
        note(`Discarded: ${writes.length}.`);
      },
    },
  });
}

/** @param {View} view */
async function showExposure(view) {
  const name = view.get("lost");
  if (!name) return view.closeDrawer();
  const body = h("div", { class: "stack" });
  view.drawer({ title: `If ${name} failed now`, body, close: () => view.set({ lost: "" }) });
  try {
    const x = await get(
      `/v1/regions/${encodeURIComponent(name)}:what-if-lost?limit=${WRITES_SHOWN}`,
    );
    const rows = x.writes.map((/** @type {any} */ w) => [
      cut(w.key, "mono"),
      w.kind,
      w.author,
      clock(w.time, true),
    ]);
    const sole = x.sole_prefixes || [];
    const stale = x.stale || x.age_ms;
    update(
      body,
      banner(
        x.records || stale || x.conflicts || x.flag_overrides || sole.length ? "warn" : "good",
        `${plural(x.records, "acknowledged write")} would be lost` +
          (sole.length ? `, plus all keys below ${sole.join(", ")}, which only ${name} has.` : "."),
      ),
      x.flag_overrides
        ? hint(`${plural(x.flag_overrides, "flag is", "flags are")} switched off only in ${name}.`)
        : null,
      x.conflicts
        ? hint(`${name} also holds ${plural(x.conflicts, "conflict")}, perhaps as the only copy.`)
        : null,
      x.age_ms
        ? hint(`${name} has been silent for at least ${duration(x.age_ms)}, and may have more.`)
        : null,
      x.stale && !x.age_ms
        ? hint(`More may be lost: a quorum of ${name} has not confirmed this report.`)
        : null,
      rows.length ? table("Writes", ["Key", "Change", "By", "Time"], rows) : null,
      rows.length && !x.complete
        ? hint(`confman region what-if-lost ${name} may list more.`)
        : null,
    );
  } catch (e) {
    update(body, failure(e, "the writes at risk"));
  }
}

// ---- cards ----

/** @type {(view: View, all: any[], exposures: Map<string, any>) => HTMLElement} */
const regionTable = (view, all, exposures) =>
  table(
    "Regions",
    ["Region", "State", ">Not here yet", ">Lost if it failed now"],
    all.map((r) => {
      const x = exposures.get(r.name),
        sole = x?.sole_prefixes?.length;
      return [
        stated(toneOf(r), r.name),
        (r.state === "up" && r.reason ? `${r.health}: ${r.reason}` : r.state) +
          (r.self ? ", this one" : ""),
        r.self ? "" : count(r.behind),
        x
          ? rowButton(
              `${x.stale || x.age_ms ? "at least " : ""}${plural(x.records, "write")}` +
                (sole ? `, ${plural(sole, "prefix", "prefixes")}` : "") +
                (x.flag_overrides ? `, ${plural(x.flag_overrides, "flag override")}` : "") +
                (x.conflicts ? `, up to ${plural(x.conflicts, "conflict")}` : ""),
              () => view.go({ lost: r.name }),
            )
          : hint("unknown"),
      ];
    }),
  );

/** @type {(status: any, read: () => any) => HTMLElement} */
const prefixTable = (status, read) =>
  table(
    "Prefixes",
    ["Prefix", "Written in", "Kept in", ">", ">"],
    status.prefixes.map((/** @type {any} */ p) => [
      line(
        cut(p.prefix, "mono"),
        p.prefix === "confman/" ? hint("configs, flags, secrets, users") : null,
        ["home", "replicated"].includes(p.policy) ? null : hint(p.policy),
      ),
      p.moving_to
        ? stated("hold", `moving from ${p.home} to ${p.moving_to}`)
        : p.home || (p.policy === "home" ? "one region" : "every region"),
      p.changing ? stated("hold", "being changed") : p.regions.join(", "),
      mayAll() && status.upgraded && p.prefix !== "confman/"
        ? rowButton(
            "Change",
            () =>
              changePrefix(
                p,
                status.regions.map((/** @type {any} */ r) => r.name),
              ).then(read),
            `Change ${p.prefix}`,
          )
        : null,
      mayAll() && p.home && p.regions.length > 1
        ? rowButton(
            "Move home",
            () => moveHome(p, status.self).then(read),
            `Move home of ${p.prefix}`,
          )
        : null,
    ]),
  );

/** @type {Record<string, string>} */
const WOULD_KEEP = { won: "the same", lost: "the replaced one", both: "both", neither: "neither" };

/** @type {(view: View, names: string[], page: any, read: () => any) => HTMLElement} */
const conflictCard = (view, names, page, read) => {
  const preview = view.get("preview");
  /** @type {[string, string][]} */
  const policies = [
    ["", "Preview a policy"],
    ["first-writer", "First write wins"],
    ["siblings", "Keep both"],
  ];
  for (const x of names) policies.push([`home:${x}`, `Home in ${x}`]);
  const rows = page.items.map((/** @type {any} */ c) => [
    cut(c.key, "mono"),
    excerpt(c.current, c.superseded ? "changed since" : c.won?.region),
    excerpt(c, c.lost.region),
    clock(c.lost.time, true),
    ...(preview ? [WOULD_KEEP[c.would_keep]] : []),
    rowButton("Review", () => review(c).then(read), `Review ${c.key}`),
  ]);
  /** @type {Set<string>} */
  const late = new Set(page.items.filter(inReview).map((/** @type {any} */ c) => c.lost.region));
  const list = rows.length
      ? table(
          "Replaced writes",
          ["Key", "Kept", "Replaced", "Time", ...(preview ? ["It would keep"] : []), ">"],
          rows,
        )
      : padded(
          hint(
            "None. When two regions write a key at the same time, the replaced value is kept here.",
          ),
        );
  const reasons = page.unreachable.map((/** @type {string} */ x) =>
    page.denied?.includes(x) ? `No access to ${x}.` : `No answer from ${x}.`,
  );
  const missing = `${reasons.join(" ")} The list may be incomplete.`;
  return card(
    "Conflicts",
    page.unreachable.length ? h("div", {}, padded(banner("warn", missing)), list) : list,
    ...[...late].map((x) => rowButton(`Review all of ${x}`, () => reviewAll(x).then(read))),
    view.get("from") ? rowButton("Oldest", () => view.go({ from: "" })) : null,
    page.next_page_token ? rowButton("Newer", () => view.go({ from: page.next_page_token })) : null,
    rows.length
      ? select("Preview a policy", policies, preview, (x) => view.set({ preview: x }))
      : null,
  );
};

/** @type {(f: any) => string} */
const describeFailover = (f) =>
  [
    `Mode: ${f.mode}${f.seconds ? `, after ${f.seconds} s` : ""}.`,
    `A home that is cut off ${f.fencing ? "stops" : "keeps"} writing.`,
    !f.fencing && ["manual", "automatic"].includes(f.mode) && "This mode needs three regions.",
    f.by_option && "Regions with --region-failover-seconds take over.",
    f.shards.length && `Shards do not count: ${f.shards.join(", ")}.`,
  ]
    .filter(Boolean)
    .join(" ");

/** @type {(f: any) => Promise<any>} */
const changeFailoverMode = (f) => {
  const mode = select(
    "",
    ["manual", "automatic", "unfenced"],
    f.mode,
  );
  const seconds = input(String(f.seconds || 60), { type: "number", min: 3 });
  return dialog({
    title: "Change the failover mode",
    body: [
      field("Mode", mode),
      hint("Unless the mode is unfenced, a home that is cut off stops writing."),
      field("Seconds before an automatic failover", seconds),
    ],
    action: "Change",
    submit: () => {
      const query = queryOf(mode.value === "automatic" ? { seconds: seconds.value } : {});
      return call("POST", `/v1/regions:failover-mode?${query}`, { mode: mode.value });
    },
  });
};

/** @type {(f: any, names: string[]) => Promise<any>} */
const markShards = (f, names) => {
  const shards = new Set(f.shards);
  return dialog({
    title: "Mark shards",
    body: [
      hint("A shard is another cluster in the same data centre. It does not count in failover."),
      ...names.map((name) =>
        checkbox(`${name} is a shard`, shards.has(name), (on) =>
          on ? shards.add(name) : shards.delete(name),
        ),
      ),
    ],
    action: "Save",
    submit: async () => {
      for (const name of names.filter((x) => shards.has(x) !== f.shards.includes(x)))
        await call("POST", `/v1/regions/${name}:mark`, {
          kind: shards.has(name) ? "shard" : "region",
        }).catch(acceptRepeated);
    },
  });
};

/** @type {(f: any, names: string[], read: () => any) => any} */
const failoverCard = (f, names, read) =>
  card(
    "Failover mode",
    padded(hint(describeFailover(f))),
    mayAll() && rowButton("Mark shards", () => markShards(f, names).then(read)),
    mayAll() && rowButton("Change the mode", () => changeFailoverMode(f).then(read)),
  );

/** @param {View} view */
export function regions(view) {
  const [top, alarms, map, list, prefixes, mode, conflicts] = Array.from({ length: 7 }, () =>
    h("div", { class: "contents" }),
  );
  const [views, exposures, asking] = [new Map(), new Map(), new Set()];
  /** @type {any} */
  let status;
  view.root.append(
    top,
    h(
      "div",
      { class: "stack regions" },
      alarms,
      h("div", { class: "pair" }, map, list),
      prefixes,
      mode,
      conflicts,
    ),
  );
  const drawLag = () => {
    update(map, card("Lag between regions", lagMap(status.regions, views)));
    update(list, card("State", regionTable(view, status.regions, exposures)));
  };
  // A request to an unreachable region takes seconds, so the rest of the view does not wait for it.
  const askRegion = async (/** @type {any} */ r) => {
    if (asking.has(r.name)) return;
    asking.add(r.name);
    views.set(
      r.name,
      r.self ? status : r.state === "up" ? await peek(`/v1/regions/${r.name}`) : null,
    );
    exposures.set(r.name, await peek(`/v1/regions/${r.name}:what-if-lost?limit=1`));
    asking.delete(r.name);
    drawLag();
  };
  const read = async () => {
    try {
      status = await get("/v1/regions");
      const add = () => addRegion(!status.epoch).then(read);
      update(
        top,
        head(
          "Regions",
          status.self && `You are in ${status.self}`,
          ...outageButtons(status, read),
          status.epoch && mayAll() ? addButton("Add region", add) : null,
        ),
      );
      if (!status.epoch)
        return update(
          alarms,
          card(
            "",
            empty(
              "No regions are set up",
              "Regions are clusters that share configs, flags, secrets and services, " +
                "and keep serving when they are cut off.",
              mayAll() && button("Name this region", add, { class: "primary" }),
            ),
          ),
        );
      const names = status.regions.map((/** @type {any} */ r) => r.name);
      update(
        alarms,
        status.alarms.map((/** @type {any} */ a) => banner("bad", sentence(a.text))),
      );
      status.regions.forEach(askRegion);
      drawLag();
      update(
        prefixes,
        card(
          "Shared prefixes",
          prefixTable(status, read),
          mayAll() && rowButton("Share a prefix", () => sharePrefix(names).then(read)),
        ),
      );
      update(mode, failoverCard(status.failover, names, read));
      const query = { region: "*", preview: view.get("preview"), page_token: view.get("from") };
      const page = await get(`/v1/conflicts?${queryOf(query)}`);
      update(conflicts, conflictCard(view, names, page, read));
    } catch (e) {
      update(alarms, card("", failure(e, "the regions")));
    }
  };
  update(top, head("Regions"));
  view.every(2000, read);
  view.watch(["preview", "from"], read);
  view.watch(["lost"], () => showExposure(view));
}
