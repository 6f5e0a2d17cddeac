// Quotas: how many keys and bytes prefixes may have, how many requests a second they and users get.
import { h, bytes, count, dialog, field, note, orStay } from "./dom.js";
import { call, get } from "./http.js";
import {
  addButton,
  card,
  chip,
  empty,
  failure,
  head,
  hint,
  meter,
  rowButton,
  table,
  update,
} from "./parts.js";
import { mayAll } from "./rights.js";

const EVERY_MS = 2000;
const LIMITS = ["max_keys", "max_bytes", "rate", "burst"];

const textOf = (x) => (typeof x === "string" ? x : `base64 ${x.base64}`);
const isUser = (q) => q.user !== undefined;
const nameOf = (q) => textOf(isUser(q) ? q.user : q.prefix);
const saying = (q) =>
  isUser(q) ? nameOf(q) || "anonymous callers" : nameOf(q) ? `${nameOf(q)}…` : "all keys";
const pathOf = (user, name) => `/v1/quotas/${user ? "user" : "prefix"}/${encodeURIComponent(name)}`;

function used(now, most, format) {
  if (!most) return hint(now === undefined ? "–" : `${format(now)}, no limit`);
  const part = now / most;
  return h(
    "span",
    { class: "with share" },
    meter([[part, part >= 1 ? "bad" : part >= 0.8 ? "warn" : "accent"]]),
    `${format(now)} of ${format(most)}`,
  );
}

const ratio = (q) =>
  q.rate ? `${count(q.rate)}/s${q.burst ? `, burst ${count(q.burst)}` : ""}` : "no limit";

/** @type {(user: boolean, submit: () => Promise<any>) => Promise<any>} */
const confirmUnnamed = (user, submit) =>
  dialog({
    title: user ? "Limit all anonymous callers?" : "Limit all keys?",
    action: "Limit all",
    danger: true,
    body: h(
      "p",
      {},
      user
        ? "Without a name, the quota applies to every client that has not signed in."
        : "Without a name, the quota covers the configs, flags, secrets and services of every " +
            "project. Once it is used up, their writes fail.",
    ),
    submit,
  });

async function ask(q) {
  const kind = h(
    "select",
    {},
    [
      ["prefix", "A prefix"],
      ["user", "A user"],
    ].map(([v, t]) =>
      h("option", { value: v, selected: q ? isUser(q) === (v === "user") : false }, t),
    ),
  );
  const number = (of) =>
    h("input", { type: "number", min: "0", step: "1", value: q?.[of] || "", "data-field": of });
  const name = h("input", {
    spellcheck: "false",
    class: "mono",
    value: q ? nameOf(q) : "",
    placeholder: "team-a/",
    autofocus: !q,
  });
  const [keys, size, rate, burst] = LIMITS.map(number);
  const store = h(
    "div",
    { class: "fields" },
    field("Keys", keys, "Empty: no limit"),
    field("Bytes", size, "Keys and their current values"),
  );
  const nameField = field("Name", name);
  const turn = () => {
    store.hidden = kind.value === "user";
    name.placeholder = kind.value === "user" ? "service:ci" : "team-a/";
  };
  kind.addEventListener("change", turn);
  turn();
  const value = (input) => (input.value === "" ? 0 : Number(input.value));
  return dialog({
    title: q ? `Quota of ${saying(q)}` : "New quota",
    action: "Save",
    body: [
      q ? null : [field("Applies to", kind), nameField],
      store,
      h(
        "div",
        { class: "fields" },
        field("Requests a second", rate, "For each member. Empty: no limit"),
        field("Burst", burst, "Empty: the same as the rate"),
      ),
    ],
    submit: async () => {
      const user = kind.value === "user";
      const taken = (x) => isUser(x) === user && nameOf(x) === name.value;
      const now = (await get("/v1/quotas")).quotas.find(taken);
      if (!q && now) nameField.refuse("It has a quota already. Change that one instead.");
      if (q && LIMITS.some((x) => q[x] !== now?.[x]))
        throw new Error("Somebody changed this quota meanwhile. Cancel, and open it again.");
      const body = {
        ...(user ? {} : { max_keys: value(keys), max_bytes: value(size) }),
        rate: value(rate),
        burst: value(burst),
      };
      const save = () => call("PUT", pathOf(user, name.value), body);
      await (q || name.value ? save() : orStay(confirmUnnamed(user, save)));
      note("The quota is saved.");
    },
  });
}

/** @param {import("./view.js").View} view */
export function quotas(view) {
  let all = [];
  // A row stays while it looks the same, and its sizes are rounded.
  const latest = (q) => all.find((x) => isUser(x) === isUser(q) && nameOf(x) === nameOf(q));
  const place = card("", null),
    edit = (q) => ask(q && latest(q)).then(read);
  view.root.append(head("Quotas and rates", "", mayAll() && addButton("New quota", edit)), place);
  async function remove(q) {
    const done = await dialog({
      title: `Delete the quota of ${saying(q)}?`,
      action: "Delete",
      danger: true,
      body: h("p", {}, "Only the limits of the whole server then apply."),
      submit: () => call("DELETE", pathOf(isUser(q), nameOf(q))),
    });
    if (done) (note("The quota is deleted."), read());
  }
  const row = (q) => [
    h("b", {}, saying(q)),
    chip(isUser(q) ? "user" : "prefix"),
    !isUser(q) && used(q.keys, q.max_keys, count),
    !isUser(q) && used(q.bytes, q.max_bytes, bytes),
    ratio(q),
    mayAll() &&
      typeof (q.user ?? q.prefix) === "string" && [
        rowButton("Change…", () => edit(q), `Change the quota of ${saying(q)}`),
        rowButton("Delete…", () => remove(q), `Delete the quota of ${saying(q)}`),
      ],
  ];
  async function read() {
    try {
      all = (await get("/v1/quotas")).quotas;
      update(
        place,
        all.length
          ? table("Quotas", ["Applies to", "Kind", "Keys", "Bytes", "Requests", ">"], all.map(row))
          : empty(
              "No quotas yet",
              "A quota limits what a prefix may store, or how many requests a user may send.",
              mayAll() && addButton("Create a quota", edit, ""),
            ),
      );
    } catch (e) {
      update(place, failure(e, "the quotas", read));
    }
  }
  view.keys.n = () => mayAll() && edit();
  // Each refusal would be a line in the audit log.
  if (mayAll()) view.every(EVERY_MS, read);
  else read();
}
