// The seal: whether this member can open secrets, its making in shares, and its opening by them.
import { h, button, complain, copyButton, dialog, field, note, count } from "./dom.js";
import { banner, facts } from "./parts.js";
import { may } from "./rights.js";
import { call, get } from "./http.js";

// New shares are told once, here.
async function init() {
  const shares = h("input", { inputmode: "numeric", value: "5", autofocus: true });
  const threshold = h("input", { inputmode: "numeric", value: "3" });
  const made = await dialog({
    title: "Set up the seal",
    action: "Create shares",
    body: [
      h(
        "p",
        { class: "hint" },
        "The key that encrypts secrets is split into shares, one for each keyholder. " +
          "After a restart, a member needs several of them to be unsealed.",
      ),
      h("div", { class: "fields" }, field("Shares", shares), field("Needed to unseal", threshold)),
    ],
    submit: () =>
      call("POST", "/v1/seal/init", {
        shares: Number(shares.value),
        threshold: Number(threshold.value),
      }),
  });
  if (!made) return false;
  await dialog({
    title: "The shares",
    wide: true,
    cancel: "I have saved them",
    once: true,
    body: [
      h(
        "p",
        {},
        `They are shown only now. With fewer than ${made.threshold} of them all secrets are lost.`,
      ),
      h(
        "ol",
        { class: "shares mono" },
        made.keys.map((key, i) => h("li", {}, key, " ", copyButton(key, `Share ${i + 1}`))),
      ),
    ],
  });
  return true;
}

async function unseal() {
  const share = h("input", {
    type: "password",
    autocomplete: "off",
    autofocus: true,
    class: "mono",
  });
  const now = await dialog({
    title: "Unseal this member",
    action: "Unseal",
    body: field("Share", share, "They may come from several people, one after the other."),
    submit: () => call("POST", "/v1/seal/unseal", { share: share.value.trim() }),
  });
  if (now)
    note(
      now.sealed
        ? `${count(now.progress)} of ${count(now.threshold)} shares are entered.`
        : "This member is unsealed.",
    );
  return now;
}

// Makes the member load its key again, from its key file, transit server or KMS.
async function unsealWithoutShares() {
  try {
    const now = await call("POST", "/v1/seal/unseal", {});
    note(now.sealed ? "This member is still sealed." : "This member is unsealed.");
    return true;
  } catch (x) {
    complain(x);
    return false;
  }
}

const recovery = (s) => (s.has_recovery_key ? "with a recovery key" : "without a recovery key");
const KINDS = {
  none: () => "none yet: no secret can be stored",
  static: () => "a key in a file, the same on all members",
  shamir: (s) => `${count(s.shares)} shares, of which any ${count(s.threshold)} unseal it`,
  kms: (s) => `a KMS, ${recovery(s)}`,
  transit: (s) => `a transit server, ${recovery(s)}`,
};
const words = (s) => (KINDS[s.type] ? KINDS[s.type](s) : s.type);

// How secrets are sealed, and what may be done about it. changed: it may have been closed.
export async function sealStatus(changed) {
  const seal = await get("/v1/seal");
  const about = [
    ["Seal", words(seal)],
    ["This member", seal.sealed ? "sealed" : "unsealed"],
    ["Root keys", count(seal.root_keys)],
    [
      "Rotation",
      seal.rewrap_waiting
        ? `${count(seal.rewrapped)} records are encrypted again, ${count(seal.rewrap_waiting)} wait`
        : "complete",
    ],
  ];
  const writes = may("write", "confman/seal") && !seal.sealed;
  const act = (text, told, path, rest = {}) =>
    button(
      text,
      async (e) => {
        e.target.disabled = true;
        try {
          await call("POST", `/v1/seal/${path}`, {});
          note(told);
          e.target.closest("dialog").close();
          changed();
        } catch (x) {
          complain(x);
          e.target.disabled = false;
        }
      },
      rest,
    );
  await dialog({
    title: "The seal",
    cancel: "Close",
    body: [
      facts(about),
      writes
        ? h(
            "div",
            { class: "line" },
            act("New root key", "Secrets are encrypted again in the background.", "rotate"),
            seal.type === "shamir"
              ? act("Seal this member", "This member is sealed.", "seal", { class: "danger-text" })
              : null,
          )
        : null,
      h("p", { class: "hint" }, "New shares: confman seal init --renew --shares 5 --threshold 3"),
    ],
  });
}

// A banner that is there while the node is sealed. changed: it may have been opened.
export function sealBanner(changed) {
  const node = h("div", { hidden: true });
  const say = (title, more, actions) =>
    node.replaceChildren(banner("warn", [h("b", {}, `${title}. `), more], actions));
  node.read = async () => {
    const seal = await get("/v1/seal");
    node.hidden = !seal.sealed;
    const then = (act) => async () => (await act()) && changed();
    if (!seal.initialized && seal.type === "none")
      say(
        "There is no seal yet",
        "Secrets need one. Set it up here, or start the server with --seal-key-file.",
        [button("Set up…", then(init), { class: "primary" })],
      );
    else if (seal.type === "shamir")
      say(
        "This member is sealed",
        `${seal.progress} of ${seal.threshold} shares are entered. Everything but secrets works.`,
        [button("Unseal…", then(unseal), { class: "primary" })],
      );
    else
      say(
        "This member is sealed",
        `Everything but secrets works. It is waiting for ${seal.waits_for ?? "its seal key"}.`,
        [button("Unseal", then(unsealWithoutShares), { class: "primary" })],
      );
  };
  return node;
}
