// Quotas: how many keys and bytes prefixes may have, how many requests a second they and users get.
import { h, bytes, count, dialog, field, note } from "./dom.js";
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
  redraw,
  rowButton,
  table,
} from "./parts.js";
import { mayAll } from "./rights.js";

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
  const number = (value) => h("input", { type: "number", min: "0", step: "1", value: value || "" });
  const name = h("input", {
    spellcheck: "false",
    class: "mono",
    value: q ? nameOf(q) : "",
    placeholder: "team-a/",
    autofocus: !q,
  });
  const keys = number(q && q.max_keys),
    size = number(q && q.max_bytes),
    rate = number(q && q.rate),
    burst = number(q && q.burst);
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
      if (q && ["max_keys", "max_bytes", "rate", "burst"].some((x) => q[x] !== now?.[x]))
        throw new Error("Somebody changed this quota meanwhile. Cancel, and open it again.");
      const body = {
        ...(user ? {} : { max_keys: value(keys), max_bytes: value(size) }),
        rate: value(rate),
        burst: value(burst),
      };
      await call("PUT", pathOf(user, name.value), body);
      note("The quota is saved.");
    },
  });
}

/** @param {import("./view.js").View} view */
export function quotas(view) {
  const place = card("", null),
    edit = (q) => ask(q).then(read);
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
      const { quotas: all } = await get("/v1/quotas");
      redraw(
        place,
        all.length
          ? table("Quotas", ["Applies to", "Kind", "Keys", "Bytes", "Requests", ">"], all.map(row))
          : empty(
              "No quotas yet",
              "A quota limits what a prefix may store, or how many requests a user may send.",
              addButton("Create a quota", edit, ""),
            ),
      );
    } catch (e) {
      redraw(place, failure(e, "the quotas", read));
    }
  }
  view.keys.n = () => mayAll() && edit();
  read();
}
