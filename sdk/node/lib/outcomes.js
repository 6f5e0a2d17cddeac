// Adds up the outcomes that rollouts watch, and reports the sums. No context leaves the process.
"use strict";
const { randomUUID } = require("node:crypto");
const { decode, sleep } = require("./cluster");
const { ConfmanError, messageOf } = require("./errors");
const { offExit, onExit } = require("./exit");
const { HASHES } = require("./hashes");
const { admit, isPlain, textOf } = require("./operands");
const { FlagSet } = require("./rules");

/**
 * @typedef {(error: ConfmanError) => void} OnError
 * @typedef {[string, object | undefined, number, OnError]} Outcome The arguments of `track`.
 * @typedef {{watch: string, metric: string, group?: string, cells: number[][]}} Count
 * @typedef {{limit?: number, groupOf?: (context: object) => string | undefined,
 *   counts: Map<string | undefined, Count>}} Watch A rollout of configs has no groups.
 */

const EARLY_MAX = 1000;
const WARNINGS_MAX = 1000;
const BUCKETS = 64;
const VALUE_MAX = 1e15;
const murmur3 = /** @type {import("./hashes").Hash} */ (HASHES.get("murmur3"));

/** The key is read as a flag's rule reads it. Returns undefined if there is none.
 * @param {any} context */
function bucketOf(context) {
  try {
    const user = isPlain(context) && textOf(admit(context.targetingKey ?? null));
    return user ? murmur3(null, user, "") % BUCKETS : undefined;
  } catch {
    return undefined;
  }
}

/** @param {import("./rules").CompiledFlag} form @returns {Watch["groupOf"]} */
function compileGroups(form) {
  const set = new FlagSet();
  set.setFlag(form);
  const [flag] = set.flags.values();
  return (context) => set.evaluate(flag, context)?.variant;
}

const TOO_EARLY =
  "more than 1,000 came before the server's first response; the rest are not counted";

class Reporter {
  /** @type {Map<string, {isRate: boolean, watches: Watch[]}> | undefined} */
  #metrics;
  /** @type {Outcome[] | undefined} The outcomes before the first response. */
  #early = [];
  /** @type {Set<Count>} Those that have grown since the last report. */
  #grown = new Set();
  /** @type {string | undefined} */
  #unanswered;
  /** @type {OnError | undefined} That of the first outcome; it gets the server's refusals. */
  #onError;
  /** Whether something was tracked since the process last ran out of work. */
  #used = false;
  #warned = new Set();
  #process = randomUUID();
  #sequence = 0;
  #intervalMs = 5000;
  #sending = Promise.resolve();
  #closing = new AbortController();
  #cluster;

  /** @param {import("./cluster").Cluster} cluster */
  constructor(cluster) {
    this.#cluster = cluster;
  }

  /** Without a context, only rollouts that compare hosts count the outcome.
   * @param {string} metric @param {object | undefined} context @param {number | boolean} value
   * @param {OnError} onError */
  track(metric, context, value, onError) {
    if (this.#closing.signal.aborted) this.#warn(onError, metric, "the client is closed");
    else this.#accept(metric, context, typeof value === "boolean" ? +value : value, onError);
  }

  /** @param {string} metric @param {object | undefined} context @param {number} value
   * @param {OnError} onError */
  #accept(metric, context, value, onError) {
    this.#used = true;
    if (typeof value !== "number" || !(Math.abs(value) <= VALUE_MAX)) {
      return this.#warn(onError, metric, "the value must be a finite number from -1e15 to 1e15");
    }
    if (this.#early) return this.keep(metric, context && { ...context }, value, onError);
    if (!this.#metrics) return; // the server has refused, which was reported
    const known = this.#metrics.get(metric);
    if (!known) {
      return this.#warn(onError, metric,
        "it does not exist in the project; create it with `confman project metric set`");
    }
    if (known.isRate && value !== 0 && value !== 1) {
      return this.#warn(onError, metric, "it is a rate, so the value must be 0 or 1");
    }
    for (const { limit, groupOf, counts } of known.watches) {
      if (groupOf && context === undefined) continue;
      const bucket = groupOf ? bucketOf(context) : 0;
      const group = context && groupOf?.(context);
      if (bucket === undefined || (groupOf && !group)) {
        this.#warn(onError, metric, "a flag's rollout watches it, so the context needs a " +
          "targetingKey that is a short string or an integer");
        continue;
      }
      const count = counts.get(group);
      if (!count) continue;
      if (!count.cells.length) this.#grown.add(count);
      const amount = limit === undefined ? value : Number(value > limit);
      const cell = (count.cells[bucket] ??= [bucket, 0, 0, 0]);
      cell[1]++;
      cell[2] += amount;
      cell[3] += amount * amount;
    }
  }

  /** Keeps an outcome until it is known what to count. The test double overrides it.
   * @param {Outcome} outcome */
  keep(...outcome) {
    if (this.#early && this.#early.length < EARLY_MAX) this.#early.push(outcome);
    else this.#warn(outcome[3], undefined, TOO_EARLY);
    if (this.#onError) return;
    this.#onError = outcome[3];
    onExit(this.#beforeExit);
    void this.#run();
  }

  /** @param {OnError | undefined} onError @param {unknown} metric @param {string} problem */
  #warn(onError, metric, problem) {
    const subject = typeof metric === "string" ? `metric ${metric}` : "outcomes";
    const message = `cannot track ${subject}: ${problem}`;
    if (this.#warned.has(message) || this.#warned.size >= WARNINGS_MAX) return;
    this.#warned.add(message);
    onError?.(new ConfmanError("warning", message));
  }

  async #run() {
    const { signal } = this.#closing;
    while (!signal.aborted) {
      await (this.#sending = this.#sending.then(() => this.#report()));
      await sleep(this.#intervalMs * (0.9 + 0.2 * Math.random()), signal, false);
    }
  }

  #nextReport() {
    const counts = [...this.#grown].map((count) =>
      ({ ...count, cells: count.cells.splice(0).filter(Boolean) }));
    this.#grown.clear();
    return JSON.stringify({ process: this.#process, sequence: ++this.#sequence, counts });
  }

  /** The server counts a sequence number once, so a report without an answer is repeated. */
  async #report() {
    const cluster = this.#cluster;
    const body = (this.#unanswered ??= this.#nextReport());
    const request = { method: "POST", path: cluster.pathOf("/v1/outcomes"), body,
      identity: cluster.identity(), background: true };
    // The subscriptions report an outage.
    const reply = await cluster.failover(request, cluster.settings.timeoutMs).catch(() => {});
    if (!reply || reply.status === 429) return;
    this.#unanswered = undefined;
    try {
      this.#readAnswer(decode(reply));
    } catch (error) {
      this.#warn(this.#onError, undefined, messageOf(error));
    }
    const early = this.#early ?? [];
    this.#early = undefined;
    for (const outcome of early) this.#accept(...outcome);
  }

  /** @param {{interval_ms: number, metrics: any[], watches: any[]}} answer */
  #readAnswer(answer) {
    const metrics = new Map(answer.metrics.map(({ name, kind }) =>
      [name, { isRate: kind === "rate", watches: /** @type {Watch[]} */ ([]) }]));
    for (const { watch, flag, metrics: watched } of answer.watches) {
      const groupOf = flag && compileGroups(flag);
      for (const { name: metric, kind, limit } of watched) {
        // A rollout keeps the definition with which it began, also if that has changed since.
        const { isRate, watches } = metrics.get(metric) ?? { isRate: false, watches: [] };
        const counts = new Map((flag ? ["new", "control"] : [undefined]).map((group) =>
          [group, { watch, metric, group, cells: [] }]));
        const own = { limit: kind === "share" ? limit : undefined, groupOf, counts };
        metrics.set(metric, { isRate: kind === "rate" || (isRate && watches.length > 0),
          watches: [...watches, own] });
      }
    }
    this.#metrics = metrics;
    this.#intervalMs = answer.interval_ms >= 10 ? answer.interval_ms : 5000;
  }

  /** Waits for the last report, but an outage must not delay an exit for long. */
  async #flush() {
    const done = new AbortController();
    this.#sending = this.#sending.then(async () => {
      // The first may only repeat a report.
      for (let i = 0; i < 2 && (this.#unanswered || this.#grown.size); i++) await this.#report();
      done.abort();
    });
    await sleep(this.#cluster.settings.timeoutMs / 2, done.signal);
  }

  #beforeExit = () => {
    if (this.#used) void this.#flush().then(() => (this.#used = false));
  };

  async close() {
    this.#closing.abort();
    offExit(this.#beforeExit);
    if (this.#onError) await this.#flush();
  }
}

module.exports = { Reporter };
