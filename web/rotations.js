// The rotations of database passwords: their state in the list of secrets and on a secret's page.
import { h, button, clock, dialog, note, sentence, since } from "./dom.js";
import { call, peek, queryOf } from "./http.js";
import { banner, card, cut, facts, group, hint, line, stated, table, update } from "./parts.js";
import { may, secretKey } from "./rights.js";
import { escapePath } from "./store.js";

/**
 * @typedef {{name: string, namespace: string, path: string, database: string, accounts: string[],
 *   account?: string, state: string, rotations: number, rotated?: string, next?: string,
 *   grace_ends?: string, error?: string, waiting_for?: string[]}} Rotation
 */

const POLL_MS = 2000;
/** @type {Record<string, string[]>} */
const STEPS = {
  idle: ["good", "Idle"],
  preparing: ["hold", "Setting the next password"],
  waiting: ["hold", "Waiting to retire the old password"],
  retiring: ["hold", "Retiring the old password"],
  paused: ["warn", "Paused"],
};

/** @param {Rotation} r */
function summaryOf(r) {
  if (r.error) return ["bad", "Failing"];
  if (r.waiting_for?.length) return ["warn", `Waiting: ${r.waiting_for.join("; ")}`];
  if (r.state !== "idle") return STEPS[r.state];
  return ["good", r.next ? `Next: ${clock(r.next)}` : "On request"];
}

/** @type {(r: Rotation, action: string, account?: string) => Promise<any>} */
const send = ({ namespace, path }, action, account) =>
  call("POST", `/v1/rotations/${escapePath(path)}?${queryOf({ namespace, action, account })}`, {});

/** @param {Rotation} r */
const oldAccount = (r) => r.accounts.find((name) => name !== r.account);

/** @param {Rotation} r */
const rotateNow = (r) =>
  dialog({
    title: `Rotate ${r.path} now?`,
    action: "Rotate",
    body: h(
      "p",
      {},
      "The idle account gets a new password, which becomes the next version of the secret. " +
        "The old password stays valid until every subscribed instance runs that version.",
    ),
    submit: () => send(r, "rotate").then(() => note(`The rotation of ${r.path} has started.`)),
  });

/** @param {Rotation} r */
const confirmRetirement = (r) =>
  dialog({
    title: `Retire the old password of ${r.path}?`,
    action: "Retire",
    danger: true,
    body: h("p", {}, `Instances that still use ${oldAccount(r)} lose their database connections.`),
    submit: () =>
      send(r, "confirm", oldAccount(r)).then((done) =>
        note(`The sessions of ${done.retired} have ended.`),
      ),
  });

/** @type {(r: Rotation, changed: () => any) => HTMLElement} */
function details(r, changed) {
  const [tone, step] = STEPS[r.state];
  const waiting = r.state === "waiting",
    writes = may("write", secretKey(r.namespace, r.path));
  return group(
    "Rotation",
    r.error && banner("bad", sentence(r.error)),
    facts([
      ["Database", r.database],
      ["Account in use", r.account || "None yet"],
      ["Step", stated(tone, step)],
      r.waiting_for?.length && ["Waits for", r.waiting_for.map((x) => h("div", {}, x))],
      waiting && r.grace_ends && ["Grace period ends", clock(r.grace_ends, true)],
      r.rotated && ["Last rotation", since(r.rotated)],
      r.next && ["Next rotation", clock(r.next)],
    ]),
    r.state === "paused" &&
      hint("To resume, run ", h("code", {}, `confman database resume ${r.database}`), "."),
    writes &&
      line(
        r.state === "idle" && button("Rotate now…", () => rotateNow(r).then(changed)),
        waiting && button("Confirm retirement…", () => confirmRetirement(r).then(changed)),
      ),
  );
}

/** Returns a card with Vault's static roles, or null if the user sees none. */
export async function staticRoles() {
  /** @type {Rotation[]} */
  const all = (await peek("/v1/rotations"))?.rotations ?? [];
  const rows = all
    .filter((r) => r.name.startsWith("vault/"))
    .map((r) => {
      const [tone, text] = summaryOf(r);
      return [cut(r.name, "mono"), r.account ?? "None yet", stated(tone, r.error ?? text)];
    });
  if (!rows.length) return null;
  return card("Static roles", table("Static roles", ["Rotation", "Account", "State"], rows));
}

/**
 * Follows the rotations of a namespace. It polls only while there are some.
 * @param {import("./view.js").View} view
 * @param {() => string} namespace
 * @param {() => any} redraw called when the list would look different
 * @param {() => any} published called when a rotation has stored a new version
 */
export function followRotations(view, namespace, redraw, published) {
  /** @type {Map<string, Rotation>} */
  let byPath = new Map();
  const panel = h("div", { hidden: true });
  let asked = 0,
    drawn = "[]";

  function draw() {
    const r = byPath.get(view.get("path"));
    panel.hidden = r?.namespace !== namespace();
    // The attribute makes update replace the buttons of another secret that looks the same.
    if (r) update(panel, h("div", { "data-secret": `${r.namespace}/${r.path}` }, details(r, read)));
    return panel;
  }
  async function read() {
    const mine = ++asked,
      before = byPath;
    /** @type {Rotation[] | undefined} */
    const all = (await peek(`/v1/rotations?${queryOf({ namespace: namespace() })}`))?.rotations;
    if (mine !== asked || view.closed || !all) return;
    byPath = new Map(all.map((r) => [r.path, r]));
    draw();
    const cells = JSON.stringify(all.map((r) => [r.path, r.account, summaryOf(r)]));
    if (cells !== drawn) redraw();
    drawn = cells;
    if (all.some((r) => r.rotations > (before.get(r.path)?.rotations ?? Infinity))) published();
  }
  /** @param {string} path */
  function cell(path) {
    const r = byPath.get(path);
    if (r?.namespace !== namespace()) return "";
    const [tone, text] = summaryOf(r);
    return stated(tone, cut(r.account ? `${r.account} · ${text}` : text));
  }
  view.every(POLL_MS, () => byPath.size && read());
  return { read, panel: draw, cell, exist: () => byPath.size > 0 };
}
