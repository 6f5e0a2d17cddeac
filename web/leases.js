// The leases of dynamic database accounts: the user's own, and those that the user may revoke.
import { h, clock, dialog, field, note, plural, sentence, since } from "./dom.js";
import { call } from "./http.js";
import { bar, card, cut, empty, facts, failure, head, hint, input } from "./parts.js";
import { rowButton, stated, table, update } from "./parts.js";
import { escapePath } from "./store.js";

/**
 * @typedef {{id: string, database: string, account: string, user: string, state: string,
 *   issued: string, expires: string, renewable: boolean, error?: string}} Lease
 */

const POLL_MS = 5000;
const COLUMNS = ["Account", "Role", "User", "State", "Expires", ">"];
/** @type {Record<string, string[]>} */
const STATES = {
  creating: ["hold", "Being created"],
  active: ["good", "Active"],
  revoking: ["hold", "Being revoked"],
};

/** @type {(method: string, action: string, id: string, body?: any) => Promise<any>} */
const ask = (method, action, id, body) =>
  call(method, `/v1/vault/sys/leases/${action}/${escapePath(id)}`, body);

/** @param {Lease} x */
const describe = (x) =>
  facts([
    ["Lease", x.id],
    ["Database", x.database],
    x.user && ["User", x.user],
    ["Issued", since(x.issued)],
    ["Expires", clock(x.expires, true)],
  ]);

/** @param {Lease} x */
function renew(x) {
  const ttl = input("", { autofocus: true });
  const help = "From now, such as 2h. Leave it empty for the role's default.";
  return dialog({
    title: `Renew the lease of ${x.account}?`,
    action: "Renew",
    body: [describe(x), field("Duration", ttl, help)],
    submit: async () => {
      const done = await ask("POST", "renew", x.id, { increment: ttl.value.trim() || 0 });
      note(`The lease now expires at ${clock(Date.now() + 1000 * done.lease_duration)}.`);
    },
  });
}

/** @param {Lease} x */
const revoke = (x) =>
  dialog({
    title: `Revoke the lease of ${x.account}?`,
    action: "Revoke",
    danger: true,
    body: [describe(x), h("p", {}, "The account is dropped, and its sessions end.")],
    submit: () => ask("POST", "revoke", x.id, {}).then(() => note(`${x.account} is revoked.`)),
  });

/** @param {import("./view.js").View} view */
export function leases(view) {
  const body = h("div", { class: "stack" }),
    summary = h("span", {}),
    prefix = input("", {
      placeholder: "database/creds/ROLE",
      onchange: () => view.set({ prefix: prefix.value.trim() }),
    });
  let asked = 0;

  /** @type {(x: Lease) => any[]} */
  const row = (x) => [
    cut(x.account, "mono"),
    cut(x.id.slice(0, x.id.lastIndexOf("/")), "mono"),
    x.user || "–",
    x.error ? stated("bad", sentence(x.error)) : stated(STATES[x.state][0], STATES[x.state][1]),
    x.state === "active" ? clock(x.expires) : "–",
    [
      x.renewable ? rowButton("Renew…", () => renew(x).then(read), `Renew ${x.account}`) : null,
      rowButton("Revoke…", () => revoke(x).then(read), `Revoke ${x.account}`),
    ],
  ];

  async function read() {
    const mine = ++asked;
    try {
      /** @type {{leases: Lease[], more: boolean}} */
      const { leases: all, more } = (await ask("GET", "accounts", view.get("prefix"))).data;
      if (mine !== asked) return;
      summary.textContent = `${more ? "More than " : ""}${plural(all.length, "lease")}`;
      const none = "You see your own leases, and those that a policy lets you revoke.";
      update(
        body,
        card("", all.length ? table("Leases", COLUMNS, all.map(row)) : empty("No leases", none)),
      );
    } catch (e) {
      if (mine !== asked) return;
      summary.textContent = "";
      update(body, card("", failure(e, "the leases of database accounts")));
    }
  }

  view.root.append(
    head("Database leases", summary),
    bar(h("label", { class: "with" }, hint("Only below"), prefix)),
    body,
  );
  view.watch(["prefix"], () => ((prefix.value = view.get("prefix")), read()));
  view.every(POLL_MS, read);
}
