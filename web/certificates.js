// The certificates view: each certificate, who has it and who serves it, and below that the CAs.
import { caCard, createCa } from "./cas.js";
import { h, button, clock, count, dialog, note, plural, since } from "./dom.js";
import { call, get, probe, queryOf } from "./http.js";
import { List, wrapped } from "./list.js";
import { addButton, banner, bar, cut, empty, facts, failure, group, head } from "./parts.js";
import { hint, link, phone, search, update } from "./parts.js";
import { mayAll, mayAllBelow, secretKey } from "./rights.js";
import { titleIn } from "./scope.js";
import { certificateState } from "./served.js";
import { address } from "./view.js";

/**
 * @typedef {{name: string, since: string, last_seen?: string, service?: string, ns?: string,
 *   id?: string}} Server
 * @typedef {import("./served.js").Judged & {id: string, ca?: string, role?: string,
 *   project?: string, environment?: string, user?: string, client?: string, instance?: string,
 *   revoked_at?: string, served_by: Server[], served_count: number}} Certificate
 */

const POLL_MS = 10000,
  PAGE = 1000;
const FIRST_COMMAND = "confman certificate issue NAME --dir tls";

export const hasCas = async () => (await probe("/v1/pki"))?.cas.length > 0;

/** @type {(c: Certificate) => string} */
const titleOf = (c) => c.names[0] ?? c.serial;
/** @type {(c: Certificate) => string} */
const holderOf = (c) => [c.client, c.instance].filter(Boolean).join("/") || c.user || "";
/** @type {(c: Certificate) => string} */
const placeOf = (c) => (c.project ? `${c.project} in ${c.environment}` : "");
/** @type {(c: Certificate) => string} */
const serversOf = (c) =>
  c.served_count > 1 ? plural(c.served_count, "instance") : (c.served_by[0]?.name ?? "");
/** @type {(c: Certificate) => boolean} */
const mayRevoke = ({ ca, revoked_at, project, environment }) =>
  Boolean(ca && !revoked_at) &&
  (project ? mayAllBelow("read", secretKey(project, `${environment}/`)) : mayAll());

/** @param {Certificate} c */
const revoke = (c) =>
  dialog({
    title: `Revoke the certificate of ${titleOf(c)}?`,
    action: "Revoke",
    danger: true,
    body: [
      h("p", {}, "Clients that check the CA's revocation list refuse it. This cannot be undone."),
      c.served_count > 0 && banner("warn", `It is served by ${serversOf(c)}.`),
    ],
    async submit() {
      await call("POST", `/v1/certificates/${encodeURIComponent(c.serial)}/revoke`, {});
      note(`The certificate of ${titleOf(c)} is revoked.`);
    },
  });

/** @type {(s: Server) => HTMLElement} */
const serverRow = ({ name, service, ns, since: from, last_seen: seen }) =>
  h(
    "li",
    {},
    service ? link(name, address("services", { service, ns }), "cut grow") : cut(name, "grow"),
    seen ? hint("last seen ", since(seen)) : hint("for ", since(from, "")),
  );

/** @param {Certificate} c */
const details = (c) => [
  facts(
    [
      ["State", certificateState(c)],
      ["Names", c.names.join(", ")],
      ["Serial", h("span", { class: "mono" }, c.serial)],
      c.ca ? ["CA", c.ca] : ["Issuer", c.issuer],
      c.project ? ["Project", placeOf(c)] : ["Vault role", c.role],
      ["Issued to", holderOf(c)],
      ["User", holderOf(c) !== c.user && c.user],
      ["Valid from", clock(c.not_before)],
      ["Expires", clock(c.expires)],
      ["Revoked", c.revoked_at && clock(c.revoked_at)],
    ].filter(([, value]) => value),
  ),
  group(
    c.outdated ? "Still served by" : "Served by",
    c.served_count
      ? h("ul", { class: "card rows" }, c.served_by.map(serverRow))
      : hint("No TLS health check or confman run sees it."),
    c.served_count > c.served_by.length &&
      hint(`And ${count(c.served_count - c.served_by.length)} more.`),
  ),
];

/** @param {import("./view.js").View} view */
export function certificates(view) {
  const project = view.project?.name ?? "",
    summary = h("span", {}),
    casBox = h("div", { class: "stack" });
  /** @type {Map<string, Certificate>} */
  let all = new Map();
  /** @type {import("./cas.js").Ca[]} */
  let cas = [];
  let pages = 1,
    asked = 0,
    opened = "";

  /** @type {(title: string, text: (c: Certificate) => string) => import("./list.js").Column} */
  const minor = (title, text) => ({ title, minor: true, cell: (id) => cut(text(at(id)) || "–") });
  const at = (/** @type {string} */ id) => /** @type {Certificate} */ (all.get(id));
  /** @type {() => import("./list.js").Column[]} */
  const columns = () => [
    { title: "Names", width: "2fr", cell: (id) => wrapped(at(id).names.join(", ") || id) },
    { title: "State", width: "9.5rem", cell: (id) => certificateState(at(id)) },
    { ...minor("Served by", serversOf), width: "1.5fr", minor: phone.matches },
    minor("Issued to", holderOf),
    minor(project ? "Environment" : "Project", (c) => (project ? c.environment ?? "" : placeOf(c))),
    { ...minor("Expires", (c) => clock(c.expires)), by: (id) => Date.parse(at(id).expires) },
  ];
  const list = new List(view, "Certificates", columns, (id) => view.go({ id }));

  function none() {
    if (all.size) return empty(`No certificate contains "${view.get("find")}"`, "");
    const text = cas.some((ca) => ca.grants.some((g) => !project || g.project === project))
      ? ["With an application's key, run ", h("code", {}, FIRST_COMMAND)]
      : mayAll()
        ? `${cas.length ? "Allow" : "Create a CA, and allow"} names to a project.`
        : "Your project can get them once an administrator has allowed it names from a CA.";
    return empty("No certificates yet", text);
  }
  function draw() {
    const find = view.get("find").toLowerCase();
    /** @type {(c: Certificate) => boolean} */
    const matches = (c) =>
      [c.serial, ...c.names, holderOf(c), placeOf(c), ...c.served_by.map((s) => s.name)].some((x) =>
        x.toLowerCase().includes(find),
      );
    const ids = [...all.keys()].filter((id) => matches(at(id)));
    list.show(ids, none);
  }
  function drawDrawer() {
    const c = all.get(view.get("id")),
      before = opened;
    opened = JSON.stringify(c);
    if (opened === before) return;
    list.choose(c?.id ?? "");
    if (!c) return view.closeDrawer();
    view.drawer({
      title: titleOf(c),
      body: details(c),
      footer: mayRevoke(c) && button("Revoke…", () => revoke(c).then(read)),
      close: () => view.set({ id: "" }),
    });
  }
  async function readList() {
    /** @type {Certificate[]} */
    const items = [];
    for (let i = 1, token = ""; ; i++) {
      const query = queryOf({ project, page_size: PAGE, page_token: token }),
        page = await get(`/v1/certificates?${query}`);
      items.push(...page.items);
      token = page.next_page_token;
      if (!token || i >= pages) return { items, more: Boolean(token), region: page.served_in };
    }
  }
  async function read() {
    const mine = ++asked;
    try {
      const [{ items, more, region }, found] = await Promise.all([readList(), get("/v1/pki")]);
      if (mine !== asked || view.closed) return;
      const outdated = items.filter((c) => c.outdated).length;
      items.sort((a, b) => +!a.outdated - +!b.outdated || titleOf(a).localeCompare(titleOf(b)));
      all = new Map(items.map((c) => [c.id, c]));
      cas = found.cas.filter(
        (/** @type {import("./cas.js").Ca} */ ca) =>
          mayAll() || !project || ca.grants.some((g) => g.project === project),
      );
      list.partial = more;
      update(
        summary,
        `${more ? "The first " : ""}${plural(items.length, "certificate")}`,
        outdated > 0 && `, ${count(outdated)} outdated but still served`,
        region && `. "Served by" covers only the region ${region}`,
        more && button("Read more", () => (pages++, read()), { class: "quiet small" }),
      );
      update(casBox, ...cas.map((ca) => caCard(ca, project, read)));
      draw();
      drawDrawer();
    } catch (e) {
      if (mine !== asked) return;
      update(summary);
      list.show([], () => failure(e, "the certificates", read));
    }
  }

  const create = mayAll() && addButton("New CA", () => createCa().then(read));
  view.root.append(
    head(titleIn(view, "Certificates"), summary, create),
    bar(search(view, "Name, serial or instance")),
    list.node,
    casBox,
  );
  list.node.classList.add("above-cards");
  view.watch(["find"], () => asked && draw());
  view.watch(["id"], drawDrawer);
  view.every(POLL_MS, read);
}
