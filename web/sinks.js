// The sinks view: the systems that changes are copied to, and how far each copy lags.
import { h, dialog, note, plural } from "./dom.js";
import { get, call } from "./http.js";
import { head, card, table, stated, empty, failure, update, rowButton } from "./parts.js";
import { mayBelow } from "./rights.js";

/**
 * @typedef {{name: string, state: string, runner: string, target?: string, error?: string,
 *   changes?: number, skipped?: number, repaired?: number, extra?: number, type?: string,
 *   lag_revisions: number, lag_ms: number, needs_snapshot: boolean, reported_at: string}} Sink
 */

const BEHIND_MS = 30000;
/** @type {Record<string, string[]>} */
const STATES = {
  running: ["good", "Running"],
  behind: ["warn", "Behind"],
  snapshot: ["hold", "Taking a snapshot"],
  failing: ["bad", "Failing"],
  stopped: ["warn", "Stopped"],
};

/** @param {Sink} s */
const stateOf = (s) =>
  STATES[s.state === "running" && s.lag_ms > BEHIND_MS ? "behind" : s.state] || [
    "hold",
    "Starting",
  ];

/** @param {Sink} s */
function lagOf(s) {
  if (s.needs_snapshot) return "Needs a snapshot";
  return s.lag_revisions ? `${plural(s.lag_revisions, "revision")} behind` : "Up to date";
}

export const maySeeSinks = () => mayBelow("read", "confman/sink/");

/** @param {string} name */
const forget = (name) =>
  dialog({
    title: `Forget the sink ${name}?`,
    body: h("p", {}, "Compaction will no longer wait for it. Its data stays at the target."),
    action: "Forget",
    danger: true,
    submit: async () => {
      await call("DELETE", `/v1/sinks/${name}`);
      note(`The sink ${name} is forgotten.`);
    },
  });

/**
 * The cluster stores no credentials of targets, so the command runs where the settings are.
 * @param {Sink} s
 */
function verify(s) {
  const readable = s.type !== "webhook";
  const text = readable
    ? "To list what differs between the target and the cluster, run this where the sink's file is:"
    : "A webhook cannot be read, so it cannot be verified. To send everything again, stop the " +
      "sink and run this where its file is:";
  const command = readable ? `verify ${s.name}` : `run ${s.name} --resync --until-caught-up`;
  return dialog({
    title: `Verify the sink ${s.name}`,
    body: [h("p", {}, text), h("code", {}, `confman sink ${command}`)],
    cancel: "Close",
  });
}

/** @param {Sink} s */
const remarksOf = (s) =>
  [
    s.skipped && `${plural(s.skipped, "key")} with bad names skipped`,
    s.repaired && `${plural(s.repaired, "key")} repaired at the target`,
    s.extra && `${plural(s.extra, "key")} only at the target`,
  ]
    .filter(Boolean)
    .join("; ");

/** @param {Sink} s */
function row(s) {
  const [tone, state] = stateOf(s);
  const more = s.error || remarksOf(s);
  return [
    h("div", {}, h("strong", {}, s.name), h("div", { class: "hint mono" }, s.target)),
    h("div", {}, stated(tone, state), h("div", { class: "hint" }, more)),
    s.runner || "Nobody",
    lagOf(s),
    plural(s.changes || 0, "change"),
    h(
      "div",
      {},
      rowButton("Verify", () => verify(s), `Verify ${s.name}`),
      !s.runner &&
        mayBelow("write", `confman/sink/${s.name}/`) &&
        rowButton("Forget", () => forget(s.name), `Forget ${s.name}`),
    ),
  ];
}

/** @param {import("./view.js").View} view */
export function sinks(view) {
  const body = h("div", { class: "stack" });
  const columns = ["Sink", "State", "Run by", ">Progress", ">Written", ">"];
  view.root.append(
    head("Sinks", "Copies of configs and flags in other systems. Secrets are never copied."),
    body,
  );
  view.every(2000, async () => {
    try {
      const { items } = await get("/v1/sinks");
      const none = empty("No sinks yet", [
        "Feed PostgreSQL, Redis, Kafka or a webhook: ",
        h("code", {}, "confman sink run cache --to redis://127.0.0.1:6379"),
      ]);
      update(body, card("", items.length ? table("Sinks", columns, items.map(row)) : none));
    } catch (e) {
      update(body, card("", failure(e, "the sinks")));
    }
  });
}
