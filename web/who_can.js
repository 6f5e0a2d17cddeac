// Lists who is allowed to do something, and why.
import { h, dialog, plural, sentence } from "./dom.js";
import { get, queryOf } from "./http.js";
import { banner, chip, hint, line } from "./parts.js";

const SHOWN_MAX = 200;
/** @type {Record<string, string>} */
const TYPES = { account: "service account", key: "project key", login_role: "login role" };

/** @type {(subject: any) => HTMLElement} */
const row = ({ type, name, detail, allowed, reason, api }) =>
  h(
    "li",
    { class: "version" },
    line(
      h("b", {}, name),
      chip(TYPES[type] ?? type),
      detail && hint(detail),
      api && chip(`only through the ${api} API`, "warn"),
      !allowed && chip("refused by a guard", "warn"),
    ),
    hint(sentence(reason)),
  );

/**
 * Asks the server, and returns its answer as a list.
 * @param {Record<string, string>} question the parameters of /v1/who-can
 */
export async function whoCan(question) {
  const { everyone, subjects = [], truncated } = await get(`/v1/who-can?${queryOf(question)}`);
  if (everyone) return banner("warn", "Everyone can, because sign-in is off.");
  const rest = subjects.length - SHOWN_MAX;
  return h(
    "div",
    { class: "group" },
    subjects.length
      ? h(
          "ul",
          { class: "card rows", "aria-label": "Who can" },
          subjects.slice(0, SHOWN_MAX).map(row),
        )
      : hint("Nobody can."),
    rest > 0 &&
      hint(
        `${truncated ? "At least " : ""}${plural(rest, "other is", "others are")} not shown. ` +
          "confman who-can lists them.",
      ),
  );
}

/** @param {string} namespace @param {string} path */
export async function whoCanReveal(namespace, path) {
  const list = await whoCan({ verb: "reveal", kind: "secret", namespace, resource: path });
  // The list has no controls, so it must take the focus to be scrolled by keyboard.
  list.tabIndex = 0;
  await dialog({ title: `Who can reveal ${path}?`, cancel: "Close", body: list });
}
