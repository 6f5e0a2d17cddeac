// The versions of a config or flag, what differs between any two, and the way back to one.
import { valueDiff } from "./diff.js";
import { h, button, complain, refill, since } from "./dom.js";
import { describeChange } from "./flag_model.js";
import { get } from "./http.js";
import { chip, empty, failure, hint, line, link, select } from "./parts.js";
import { can } from "./rights.js";
import { restore } from "./rollback.js";
import { shortEnvironment } from "./scope.js";
import { normalized, urlOf } from "./store.js";
import { previewOf } from "./value.js";

const PAGE = 30;
const named = (v) => (v.deleted ? "Deleted" : `Version ${v.version}`);
const alive = (v) => (v && !v.deleted ? v : null);

/** A page of versions, newest first, from a revision back. */
export async function versions(kind, key, environment, revision = 0, limit = PAGE) {
  const page = await get(
    kind === "flag" || kind === "segment"
      ? urlOf(kind, key, environment, { history: true, revision: revision || "" })
      : urlOf(kind, key, environment, { limit, revision: revision || "" }).replace(
          "/config/",
          "/history/",
        ),
  );
  const items = page.items.filter((x) => !revision || x.revision <= revision);
  return { ...page, items: items.map((x) => normalized(kind, x, environment)) };
}

/** A change in a few words, such as "20 → 5". */
export function shortChange(kind, before, after) {
  if (!alive(after)) return "deleted";
  if (kind === "flag")
    return alive(before)
      ? describeChange(before.value, after.value).join(", ")
      : `set to ${after.audience}`;
  if (!alive(before)) return `set to ${previewOf(after)}`;
  const [a, b] = [before.value, after.value],
    json = (x) => JSON.stringify(x) ?? "none";
  if (![a, b].every((x) => x?.constructor === Object))
    return `${previewOf(before)} → ${previewOf(after)}`;
  return Object.keys({ ...a, ...b })
    .filter((k) => json(a[k]) !== json(b[k]))
    .map((k) => `${k} ${json(a[k])} → ${json(b[k])}`)
    .join(", ")
    .slice(0, 200);
}

export const difference = (before, after) =>
  valueDiff(alive(before), alive(after), (alive(after) || before)?.definition);

/**
 * Says who proposed, approved and published the draft of a version or a timeline event, if any.
 * @type {(origin: any, publisher?: string) => any}
 */
export const reviewOf = ({ draft, author, approvers, emergency }, publisher) =>
  draft &&
  hint(
    link(`Draft ${draft}`, `#/drafts?id=${draft}`),
    emergency ? `, an emergency change by ${author}, ${emergency}` : `, proposed by ${author}`,
    approvers.length > 0 && `, approved by ${approvers.join(" and ")}`,
    publisher && !emergency && `, published by ${publisher}`,
  );

export function history(kind, key, environment) {
  const node = h("div", { class: "group" });
  let all = [];
  function version(v, i) {
    const compared = h("div"),
      body = h("div", { class: "group" });
    const compare = (k) => refill(compared, difference(all[Math.max(i, k)], all[Math.min(i, k)]));
    const item = { kind, key, environment, from: alive(all[0]), to: v };
    const back = () => restore(kind, key, environment, v).catch(complain);
    function unfold() {
      const others = [...all.map(named), "Nothing"]
        .map((x, k) => [String(k), x])
        .filter((_, k) => k !== i);
      refill(
        body,
        line(hint("Compared with"), select("Compare with", others, String(i + 1), compare)),
        compared,
      );
      compare(i + 1);
    }
    return h(
      "li",
      { class: "version" },
      line(
        h("b", {}, named(v)),
        hint(`${v.updated_by}, `, since(v.updated_at)),
        i === 0
          ? chip("current", "idle end")
          : !v.deleted &&
              can("propose", item) &&
              button("Roll back…", back, {
                class: "small end",
                "aria-label": `Roll back to version ${v.version}`,
              }),
      ),
      reviewOf(v, v.updated_by),
      v.change_log && h("p", {}, `“${v.change_log}”`),
      h(
        "details",
        { ontoggle: unfold },
        h("summary", { class: "cut" }, shortChange(kind, all[i + 1], v) || "no difference"),
        body,
      ),
    );
  }
  async function read(revision) {
    const page = await versions(kind, key, environment, revision);
    all = [...all, ...page.items];
    if (!all.length)
      return refill(
        node,
        empty("No history", `${shortEnvironment(environment)} has no version of ${key}.`),
      );
    refill(
      node,
      h("ul", { class: "card rows" }, all.map(version)),
      page.next_revision
        ? button("Older versions", () => read(page.next_revision).catch(complain))
        : all.at(-1).version > 1 && hint("Older versions are not available."),
    );
  }
  read(0).catch((e) => refill(node, failure(e, `the history of ${key}`)));
  return node;
}
