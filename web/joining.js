// The members' certificates and the join tokens, for a cluster that `confman init` created.
import { h, button, complain, copyButton, dialog, field, note } from "./dom.js";
import { call, get, who } from "./http.js";
import { failure, group, hint, input, line, rowButton, table, update } from "./parts.js";

/** @type {(iso?: string) => any} */
const date = (iso) =>
  iso
    ? h(
        "time",
        { datetime: iso },
        new Date(iso).toLocaleString([], { dateStyle: "short", timeStyle: "short" }),
      )
    : "–";

async function createToken() {
  const uses = input("1", { type: "number", autofocus: true });
  const hours = input("24", { type: "number", step: "any" });
  const region = input("", { placeholder: "none: a member of this cluster" });
  const own = input("", { placeholder: "only if it has none yet" });
  const made = await dialog({
    title: "New join token",
    action: "Create",
    body: [
      hint("Whoever has the token can add a member, and so gets the seal key and all data."),
      h("div", { class: "fields" }, field("Machines", uses), field("Valid for hours", hours)),
      h(
        "div",
        { class: "fields" },
        field("New region", region),
        field("Name of this region", own),
      ),
    ],
    submit: () =>
      call("POST", "/v1/cluster/tokens", {
        uses: Number(uses.value),
        ttl_s: Math.round(Number(hours.value) * 3600),
        region: region.value.trim() || undefined,
        this_region: own.value.trim() || undefined,
      }),
  });
  if (!made) return;
  const command = `confman join ${made.token} --advertise HOST`;
  await dialog({
    title: "The join token",
    wide: true,
    cancel: "Close",
    body: [
      field(
        "Run this on the new machine",
        input(command, { readonly: true, class: "mono" }),
        "The token is shown only now.",
      ),
      line(copyButton(command, "The command")),
    ],
  });
}

/** @param {any} status the response of /v1/cluster/ca */
const certificates = (status) =>
  group(
    "Certificates",
    table(
      "Certificates",
      ["Of", "Expires"],
      [
        ["The CA", date(status.ca.expires_at)],
        ...status.members.map((/** @type {any} */ m) => [
          `${m.name || m.id}${m.signed_by === "previous" ? " (former CA)" : ""}`,
          date(m.expires_at),
        ]),
        ...(status.regions ?? [])
          .filter((/** @type {any} */ r) => status.previous_ca && r.state !== "current")
          .map((/** @type {any} */ r) => [`Region ${r.name} (former CA)`, date()]),
      ],
    ),
    hint("Members renew their certificates automatically. To replace the CA: confman ca rotate"),
  );

/** @type {(list: any, changed: () => any) => HTMLElement} */
function tokens(list, changed) {
  /** @param {string} id */
  const revoke = (id) =>
    call("DELETE", `/v1/cluster/tokens/${id}`)
      .then(() => note(`Join token ${id} is revoked.`), complain)
      .then(changed);
  const rows = list.tokens.map((/** @type {any} */ t) => [
    h("code", {}, t.id),
    `${t.used} of ${t.uses}${t.region ? `, region ${t.region}` : ""}`,
    t.state === "valid" ? date(t.expires_at) : t.state,
    rowButton("Revoke", () => revoke(t.id), `Revoke ${t.id}`),
  ]);
  return group(
    "Join tokens",
    rows.length ? table("Join tokens", ["ID", "Used", "Expires", ">"], rows) : null,
    list.unstarted.map((/** @type {any} */ x) =>
      h("p", {}, `${x.name} has joined with token ${x.token_id} and has not started.`),
    ),
    line(button("New join token…", () => createToken().then(changed))),
  );
}

/**
 * Fills the node with the current certificates, and for root with the join tokens.
 * @param {HTMLElement} node
 */
export async function showJoining(node) {
  try {
    const [status, list] = await Promise.all([
      get("/v1/cluster/ca"),
      who().admin ? get("/v1/cluster/tokens") : null,
    ]);
    update(node, certificates(status), list && tokens(list, () => showJoining(node)));
  } catch (e) {
    update(node, failure(e, "the certificates of the members"));
  }
}
