// The mesh view: dependencies, traffic splits, observed callers, and configs that clients rejected.
import { h, complain, dialog, plural } from "./dom.js";
import { get, peek, probe } from "./http.js";
import { graph, short } from "./mesh_graph.js";
import {
  banner,
  card,
  chip,
  cut,
  empty,
  facts,
  failure,
  head,
  hint,
  input,
  line,
  link,
  meter,
  padded,
  rowButton,
  stated,
  table,
  update,
} from "./parts.js";
import { review } from "./publish.js";
import { canConfig } from "./rights.js";
import { urlOf } from "./store.js";
import { address } from "./view.js";

const environment = "mesh";
const GRAPH_MAX = 150; // with more calls than this, only the list is shown
const EXPIRY_WARNING_MS = 60 * 86400000;
/** @type {Record<string, [string, string]>} */
const RESULTS = {
  allowed: ["good", "Allowed"],
  refused: ["bad", "Refused"],
  would_refuse: ["warn", "Would be refused"],
};
/** @type {Record<string, string>} */
const ISSUERS = {
    own : "Signs with its own issuer",
    announced : "Signs with the shared issuer until all sidecars know its own",
    shared : "Signs with the shared issuer",
    needs_root_key : "Needs an issuer: run confman mesh renew --local --root-key FILE there",
};

/**
 * The response of /v1/mesh.
 * @typedef {{authority?: any, configs: any[], dependencies: any[], denied: any[], callers: any[],
 *   rejections: any[], denies_unlisted: boolean}} Mesh
 */

/** @type {(key: string) => string} */
const configAddress = (key) => address("configs", { key, environment });
/** @type {(name: string) => HTMLElement} */
const serviceLink = (name) => link(short(name), address("mesh", { service: name }));

/** @type {(x: {version: number}) => string} */
const versionOf = (x) => (x.version ? `version ${x.version}` : "the defaults");
/** @type {(m: Mesh) => {title: string, more: string, service?: string, config?: string}[]} */
const faultsOf = (m) => [
  ...m.configs
    .filter((x) => x.invalid)
    .map((x) => ({
      ...x,
      title: `Version ${x.version} of ${x.config} is invalid and not in force`,
      more: x.invalid,
    })),
  ...m.rejections.map((x) => ({
    ...x,
    title: `${x.client} rejected ${versionOf(x)} of ${x.config}`,
    more: x.reason,
  })),
  ...m.denied.map((x) => ({
    ...x,
    title: `${short(x.from)} gets no instances of ${short(x.service)}`,
    more: "Its role is not allowed to read that service.",
  })),
  ...(Date.parse(m.authority?.issuer_expires_at) - Date.now() < EXPIRY_WARNING_MS
    ? [{ title: "The mesh's issuing certificate expires soon", more: "Run confman mesh renew." }]
    : []),
];
/** @type {(x: {title: string, more: string}, ...actions: any[]) => HTMLElement} */
const faultBanner = (x, ...actions) =>
  banner("bad", [h("b", {}, x.title), h("div", {}, x.more)], actions);

export async function isMeshUsed() {
  /** @type {Mesh | null} */
  const m = await probe("/v1/mesh");
  return Boolean(m && (m.authority || m.configs.length || m.dependencies.length));
}

/** @returns {Promise<import("./health.js").Problem[]>} */
export async function meshProblems() {
  const m = await probe("/v1/mesh");
  return (m ? faultsOf(m) : []).map(({ title, more, service }) => ({
    tone: "bad",
    title,
    more,
    href: address("mesh", { service }),
    action: "See the mesh",
  }));
}

/**
 * Returns banners for the config editor that explain why a mesh config is not in effect.
 * @type {(key: string, of: string) => HTMLElement | null}
 */
export function meshFaults(key, of) {
  if (of !== environment) return null;
  const node = h("div", { class: "stack" });
  peek("/v1/mesh").then((m) =>
    update(
      node,
      (m ? faultsOf(m) : []).filter((x) => x.config === key).map((x) => faultBanner(x)),
    ),
  );
  return node;
}

/**
 * Sets one share, and divides the remainder among the others in their existing proportions.
 * @type {(shares: number[], at: number, percent: number) => number[]}
 */
function rebalance(shares, at, percent) {
  const weights = shares.map((x, i) => (i === at ? 0 : shares[at] === 100 ? 1 : x));
  let [left, weight] = [100 - percent, weights.reduce((a, b) => a + b)];
  return weights.map((x, i) => {
    const share = x && Math.round((left * x) / weight);
    left -= share;
    weight -= x;
    return i === at ? percent : share;
  });
}

/** @type {(config: any, route: number) => Promise<void>} */
async function changeSplit({ config: key, service, version }, route) {
  const from = await get(urlOf("config", key, environment, { stable: true }));
  if (from.version !== version) throw new Error("The config has just been changed. Try again.");
  const value = JSON.parse(from.type === "json" ? JSON.stringify(from.value) : from.value);
  const names = Object.keys(value.routes[route].to);
  let shares = Object.values(value.routes[route].to);
  const sliders = names.map((name) =>
    input("", { type: "range", "aria-label": `Share of ${name}` }),
  );
  const numbers = names.map(() => h("span", {}));
  const show = (next = shares) =>
    next.forEach((x, i) => ((sliders[i].value = x), (numbers[i].textContent = `${x}%`)));
  sliders.forEach((slider, i) => {
    slider.oninput = () => show(rebalance(shares, i, Number(slider.value)));
    slider.onchange = () => (shares = sliders.map((x) => Number(x.value)));
  });
  show();
  const body = names.map((name, i) =>
    h("div", { class: "mesh-share" }, cut(name), sliders[i], numbers[i]),
  );
  if (
    !(await dialog({
      title: `Split of ${short(service)}`,
      body,
      action: "Review",
      submit: async () => true,
    }))
  )
    return;
  value.routes[route].to = Object.fromEntries(names.map((name, i) => [name, shares[i]]));
  await review({
    items: [{ kind: "config", environment, key, from, to: { value, type: "json" } }],
  });
}

/** @type {(config: any, route: {path: string, headers: object, to: any[]}, at: number) => any[]} */
function routeRow(config, { path, headers, to }, at) {
  const match = [path, ...Object.entries(headers).map(([name, value]) => `${name}: ${value}`)].join(
    ", ",
  );
  const nameOf = (/** @type {any} */ x) => x.subset || short(x.service);
  const toneOf = (/** @type {number} */ i) => `v${(i % 5) + 1}`;
  return [
    [
      link(short(config.service), configAddress(config.config)),
      " ",
      hint(`version ${config.version_in_force}`),
    ],
    h("span", { class: "mono" }, match),
    h(
      "div",
      {},
      line(to.map((x) => chip(`${nameOf(x)} ${x.percent}%`))),
      to
        .filter((x) => x.percent && x.healthy === 0)
        .map((x) =>
          stated(
            "warn",
            `${nameOf(x)} has no healthy instance`,
            x.subset && to.some((y) => y.healthy > 0) && "; the others get its share",
          ),
        ),
    ),
    meter(to.map((x, i) => [x.percent / 100, toneOf(i)])),
    to.length > 1 &&
      !config.invalid &&
      canConfig("propose", environment, config.config) &&
      rowButton("Change split", () => changeSplit(config, at).catch(complain)),
  ];
}

/** @type {(calls: any[], toneOf: (name: string) => string) => HTMLElement} */
function dependencies(calls, toneOf) {
  /** @type {Record<string, HTMLElement[]>} */
  const called = {};
  for (const x of calls) called[x.from] = [...(called[x.from] || []), serviceLink(x.service)];
  const rows = Object.keys(called)
    .sort()
    .map((from) => [serviceLink(from), line(called[from])]);
  return card(
    "Dependencies",
    calls.length
      ? [
          calls.length <= GRAPH_MAX && graph(calls, toneOf),
          table("Calls", ["Service", "Calls"], rows),
        ]
      : empty("No Envoy or gRPC client is connected", [
          "Start a program with ",
          h("code", {}, "confman service sidecar"),
          ".",
        ]),
  );
}

/** @type {(a: any) => HTMLElement} */
const authority = (a) => card(
    "Certificate authority",
    padded(
        a ? facts([
            [ "Domain", a.domain ],
            [
                "Certificate lifetime",
                a.ttl_s % 3600 ? plural(a.ttl_s, "second") : plural(a.ttl_s / 3600, "hour"),
            ],
            [ "Issuer expires", a.issuer_expires_at.slice(0, 10) ],
            [ "Root expires", a.root_expires_at.slice(0, 10) ],
            [ "Revoked", String(a.revoked) ],
            a.next_step_at &&
                [
                    "Rotation",
                    `${a.step}; next step from ${new Date(a.next_step_at).toLocaleString()}`,
                ],
            a.waiting_for.length && [ "Waits for", a.waiting_for.join(", ") ],
            ...a.regions.map(
                (/** @type {any} */ x) => [`Region ${x.region}`,
                                           ISSUERS[x.issuer] +
                                               (x.behind ? "; the rotation waits for it" : ""),
]),
        ])
          : hint(
                "There is none. ",
                h("code", {}, "confman mesh init"),
                " creates one for mutual TLS.",
                ),
        ),
);

/** @type {(m: Mesh, configs: any[]) => HTMLElement} */
function permissions(m, configs) {
  const rows = configs
    .filter((x) => x.config.startsWith("mesh/callers/"))
    .map((x) => [
      link(x.config, configAddress(x.config)),
      x.allows_all ? stated("warn", "Allows every caller") : hint(`version ${x.version}`),
    ]);
  const rule = m.denies_unlisted
    ? "A service without an allow list refuses every caller."
    : "A service without an allow list allows every caller. With authentication, it refuses them.";
  return card("Who may call", [
    padded(hint(rule)),
    rows.length > 0 && table("Lists of callers", ["Config", "State"], rows),
  ]);
}

/** @type {(m: Mesh, chosen: string) => any[]} */
function cards(m, chosen) {
  /** @type {(x: any) => boolean} */
  const shown = (x) => !chosen || x.service === chosen || x.from === chosen;
  const faults = faultsOf(m);
  const routes = m.configs
    .filter(shown)
    .flatMap((config) =>
      /** @type {any[]} */ (config.routes || []).map((route, at) => routeRow(config, route, at)),
    );
  const callers = m.callers
    .filter(shown)
    .map((x) => [
      serviceLink(x.from),
      serviceLink(x.service),
      stated(...(Array.isArray(RESULTS[x.result]) ? RESULTS[x.result] : RESULTS.refused)),
      cut(`${x.method} ${x.path}`, "mono"),
      x.count,
    ]);
  return [
    chosen && line(chip(short(chosen), "accent"), link("Show all services", "#/mesh")),
    faults
      .filter(shown)
      .map((x) => faultBanner(x, x.config && link("Open the config", configAddress(x.config)))),
    dependencies(m.dependencies.filter(shown), (name) =>
      faults.some((x) => x.service === name) ? "bad" : name === chosen ? "accent" : "idle",
    ),
    routes.length > 0 &&
      card("Traffic", table("Routes", ["Service", "Requests", "Go to", "Split", ">"], routes)),
    m.authority &&
      permissions(
        m,
        m.configs.filter((x) => shown(x) || x.service.endsWith("*")),
      ),
    callers.length > 0 &&
      card(
        "Callers",
        table("Calls seen", ["Caller", "Service", "Result", "Request", ">Count"], callers),
      ),
    authority(m.authority),
  ];
}

/** @param {import("./view.js").View} view */
export function mesh(view) {
  const body = h("div", { class: "stack" });
  const read = async () => {
    try {
      update(body, cards(await get("/v1/mesh"), view.get("service")));
    } catch (e) {
      update(body, card("", failure(e, "the mesh")));
    }
  };
  view.root.append(
    head("Mesh", "Which services call each other, and where their traffic goes"),
    body,
  );
  view.watch(["service"], read);
  view.every(2000, read);
}
