// The form that shows whether a user is allowed to do something, and what decides.
import { h, button, field, refill, sentence } from "./dom.js";
import { get, queryOf, who } from "./http.js";
import { banner, card, input, select } from "./parts.js";
import { mayAll } from "./rights.js";
import { mayAskWhoCan } from "./scope.js";
import { whoCan } from "./who_can.js";

const CONFIG = {
  verbs: ["read", "propose", "approve", "put", "delete", "publish", "write", "admin", "override"],
  scope: ["environment", "Environment", "default"],
};
const KEY_VERBS = ["read", "put", "delete", "write"];
/**
 * A scope is its query parameter, its label and its default.
 * @type {Record<string, {label: string, verbs: string[], scope?: string[]}>}
 */
const KINDS = {
  config: { label: "Config", ...CONFIG },
  flag: { label: "Flag", ...CONFIG },
  secret: {
    label: "Secret",
    verbs: ["reveal", "write", "admin"],
    scope: ["namespace", "Namespace", "secret"],
  },
  service: {
    label: "Service",
    verbs: ["read", "write"],
    scope: ["services", "Namespace", "default"],
  },
  lock: { label: "Lock", verbs: ["read", "write"], scope: CONFIG.scope },
  consul: { label: "Consul key", verbs: KEY_VERBS },
  key: { label: "Raw key", verbs: KEY_VERBS },
  vault: { label: "Vault path", verbs: ["read", "list", "write", "patch", "delete"] },
};
const SUBJECTS = "A service account is service:NAME.";
const VAULT_SUBJECTS = "Or service:NAME, accessor:ID, approle:NAME or policy:NAME.";

/** @type {(answer: any) => HTMLElement} */
const outcome = (answer) =>
  banner(answer.allowed ? "good" : "warn", [
    h("p", {}, h("b", {}, answer.allowed ? "Yes. " : "No. "), sentence(answer.reason)),
    answer.remedy && h("p", {}, `To proceed: ${answer.remedy}`),
  ]);

/** @returns {HTMLElement} */
export function canICard() {
  const user = input(who().user || "", { readOnly: !mayAll() }),
    resource = input("", { required: true }),
    scope = input();
  const kind = select(
    "",
    Object.entries(KINDS).map(([name, k]) => [name, k.label]),
    "config",
    arrange,
  );
  const fields = h("div", { class: "stack" }),
    result = h("div", { "aria-live": "polite" });
  let verb = select("", [], ""),
    latest = 0;

  // An answer is shown only while the form still holds its question.
  function clear() {
    latest++;
    refill(result);
  }
  function arrange() {
    const k = KINDS[kind.value],
      focused = document.activeElement === kind;
    verb = select("", k.verbs, k.verbs[0]);
    scope.value = k.scope ? k.scope[2] : "";
    refill(
      fields,
      h(
        "div",
        { class: "fields" },
        field("Who", user, mayAll() ? (kind.value === "vault" ? VAULT_SUBJECTS : SUBJECTS) : ""),
        field("Kind", kind),
        field("Verb", verb),
      ),
      h(
        "div",
        { class: "fields" },
        field("Resource", resource),
        k.scope && field(k.scope[1], scope),
      ),
    );
    if (focused) kind.focus();
  }
  /** @param {(question: Record<string, string>) => Promise<HTMLElement>} ask */
  async function answer(ask) {
    clear();
    const mine = latest,
      k = KINDS[kind.value];
    const shown = await ask({
      verb: verb.value,
      kind: kind.value,
      resource: resource.value,
      ...(k.scope && { [k.scope[0]]: scope.value }),
    }).catch((e) => banner("bad", e.message));
    if (mine === latest) refill(result, shown);
  }
  /** @param {Event} event */
  function check(event) {
    event.preventDefault();
    answer((x) => get(`/v1/can-i?${queryOf({ user: user.value, ...x })}`).then(outcome));
  }

  arrange();
  return card(
    "Check a permission",
    h(
      "form",
      { class: "padded stack", onsubmit: check, oninput: clear },
      fields,
      h(
        "div",
        { class: "line" },
        h("button", { type: "submit" }, "Check"),
        mayAskWhoCan() && button("Who can…", () => resource.reportValidity() && answer(whoCan)),
      ),
      result,
    ),
  );
}
