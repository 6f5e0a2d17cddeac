// The cards of the CAs for projects, and the dialogs in which root creates one and grants names.
import { h, clock, complain, dialog, field, note, plural } from "./dom.js";
import { call, get, queryOf } from "./http.js";
import { addButton, card, checkbox, facts, hint, input, padded } from "./parts.js";
import { rowButton, select, table } from "./parts.js";
import { mayAll } from "./rights.js";

/**
 * @typedef {{project: string, environment: string, names: string[], ips: string[],
 *   wildcards: boolean, ttl_s: number, max_ttl_s: number}} Grant
 * @typedef {{name: string, kind: string, subject?: string, expires: string, grants: Grant[],
 *   former: {subject: string, expires: string}[]}} Ca
 */

const UNITS = { day: 86400, hour: 3600, minute: 60, second: 1 };
const LIFETIMES_S = [1 / 24, 1, 7, 30, 90, 365].map((days) => Math.round(days * UNITS.day));
const COLUMNS = ["Project", "Environment", "Names", "Lifetime", ">"];

/** @type {(name: string) => string} */
const caPath = (name) => `/v1/pki/${encodeURIComponent(name)}`;
/** @type {(box: HTMLInputElement) => string[]} */
const words = (box) => box.value.split(/[\s,]+/).filter(Boolean);

/** @param {number} s */
function duration(s) {
  const [unit, length] = Object.entries(UNITS).filter(([, x]) => s % x === 0)[0];
  return plural(s / length, unit);
}

/** @type {(box: HTMLSelectElement, choices: any[], value?: string) => void} */
function offer(box, choices, value = "") {
  const next = select("", choices, value),
    chosen = next.value;
  box.replaceChildren(...next.options);
  box.value = chosen; // Moving the options changes the selection.
}

/** @type {(box: HTMLSelectElement, s?: number) => void} */
function offerLifetimes(box, s) {
  const all = [...new Set([...LIFETIMES_S, ...(s ? [s] : [])])].sort((a, b) => a - b);
  offer(box, [["", "Default"], ...all.map((x) => [String(x), duration(x)])], String(s ?? ""));
}

export function createCa() {
  const name = input(),
    nameField = field("Name", name, "Lower-case letters, digits and hyphens, such as internal");
  const other = ["For an intermediate or a CA that you have, see ", h("code", {}, "confman pki")];
  return dialog({
    title: "New root CA",
    action: "Create",
    body: [nameField, hint(other, ".")],
    async submit() {
      if (!name.value) nameField.refuse("Enter a name.");
      await call("PUT", caPath(name.value), {});
      note(`The CA ${name.value} is created. Now allow names to a project.`);
    },
  });
}

/**
 * A grant replaces the environment's earlier one, so the fields always start from that.
 * @param {Ca} ca @param {{project?: string, environment?: string}} first
 */
async function allow(ca, first) {
  /** @type {[Ca, {projects: import("./scope.js").Project[]}]} */
  const [{ grants }, { projects }] = await Promise.all([get(caPath(ca.name)), get("/v1/projects")]);
  if (!projects.length) throw new Error("Names are allowed to a project. Create a project first.");
  const all = projects.map((x) => x.name),
    project = select("", all, first.project ?? "", () => showEnvironments()),
    environment = select("", [], "", showGrant);
  const [names, ips] = [input(), input()],
    [ttl, max] = [select("", [], ""), select("", [], "")],
    wildcardBox = h("div", {});
  const ofProject = () => grants.filter((g) => g.project === project.value);
  let wildcards = false;
  function showGrant() {
    const g = ofProject().find((x) => x.environment === environment.value);
    names.value = g?.names.join(", ") ?? "";
    ips.value = g?.ips.join(", ") ?? "";
    wildcards = g?.wildcards ?? false;
    wildcardBox.replaceChildren(
      checkbox("Also wildcard certificates", wildcards, (on) => (wildcards = on)),
    );
    offerLifetimes(ttl, g?.ttl_s);
    offerLifetimes(max, g?.max_ttl_s);
  }
  /** @param {string} [chosen] */
  function showEnvironments(chosen) {
    const shared = projects[project.selectedIndex].environments;
    offer(environment, [...new Set([...shared, ...ofProject().map((g) => g.environment)])], chosen);
    showGrant();
  }
  showEnvironments(first.environment);
  await dialog({
    title: `Allow names from ${ca.name}`,
    action: "Allow",
    body: [
      field("Project", project),
      field("Environment", environment, "Whoever can reveal its secrets can get certificates."),
      field("Names", names, "With commas between them. *.shop.svc allows every name below it."),
      field("IP addresses", ips, "Optional, such as 10.0.0.0/8"),
      wildcardBox,
      field("Usual lifetime", ttl),
      field("Longest lifetime", max),
    ],
    async submit() {
      const place = { project: project.value, environment: environment.value },
        lifetimes = { ttl_s: +ttl.value || undefined, max_ttl_s: +max.value || undefined };
      const grant = { ...place, names: words(names), ips: words(ips), wildcards, ...lifetimes };
      await call("POST", `${caPath(ca.name)}/grants`, grant);
      note(`The names of ${place.project} in ${place.environment} are saved.`);
    },
  });
}

/** @type {(ca: Ca, grant: Grant) => Promise<any>} */
const withdraw = (ca, { project, environment }) =>
  dialog({
    title: `Withdraw the names of ${project} in ${environment}?`,
    action: "Withdraw",
    danger: true,
    body: h("p", {}, `Its certificates from ${ca.name} stay valid, but cannot be renewed.`),
    async submit() {
      await call("DELETE", `${caPath(ca.name)}/grants?${queryOf({ project, environment })}`);
      note(`The names of ${project} in ${environment} are withdrawn.`);
    },
  });

/**
 * @param {Ca} ca @param {string} project if not empty, only its grants are shown
 * @param {() => any} changed
 */
export function caCard(ca, project, changed) {
  const edit = (/** @type {object} */ first) => allow(ca, first).then(changed, complain);
  /** @param {Grant} g */
  const row = (g) => {
    const of = `the names of ${g.project} in ${g.environment}`;
    return [
      g.project,
      g.environment,
      h("span", {}, [...g.names, ...g.ips].join(", "), g.wildcards && hint(" with wildcards")),
      `${duration(g.ttl_s)}, at most ${duration(g.max_ttl_s)}`,
      mayAll() && [
        rowButton("Edit…", () => edit(g), `Edit ${of}`),
        rowButton("Withdraw…", () => withdraw(ca, g).then(changed), `Withdraw ${of}`),
      ],
    ];
  };
  const rows = ca.grants.filter((g) => !project || g.project === project).map(row),
    isReady = ca.kind !== "pending";
  const about = facts([
    [ca.kind === "root" ? "Root" : "Intermediate", ca.subject],
    ["Expires", clock(ca.expires)],
    ...ca.former.map((x) => ["Replaced", `${x.subject}, which expires ${clock(x.expires)}`]),
  ]);
  return card(
    `CA ${ca.name}`,
    [
      padded(
        isReady ? about : hint("It issues nothing until its signed certificate is imported."),
        !rows.length && hint(`It allows no names${project && ` to ${project}`} yet.`),
      ),
      rows.length > 0 && table(`Names that ${ca.name} allows`, COLUMNS, rows),
    ],
    isReady &&
      h("a", { href: `${caPath(ca.name)}/trust`, download: `${ca.name}.pem` }, "Trust bundle"),
    mayAll() && addButton("Allow names…", () => edit({ project }), "small"),
  );
}
