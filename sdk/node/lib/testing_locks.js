// The test double's answers to the requests of locks.
"use strict";
const { sleep } = require("./cluster");

class MemoryLocks {
  constructor() {
    /** @type {Map<string, {id: string, value: string, token: number}[]>} The first one holds. */
    this.queues = new Map();
    this.tokens = 0;
    /** @type {Set<() => void>} */
    this.watchers = new Set();
    /** @type {Map<string, (value?: unknown) => void>} */
    this.takenAway = new Map();
  }

  /** @param {string} name */
  holder(name) {
    return this.queues.get(name)?.[0];
  }

  /** @param {string} name @param {string | undefined} id */
  remove(name, id) {
    this.queues.set(name, (this.queues.get(name) ?? []).filter((place) => place.id !== id));
    for (const check of this.watchers) check();
  }

  /** Resolves when the holder has noticed, which it shows by its release.
   * @param {string} name @param {string} id */
  takeAway(name, id) {
    this.remove(name, id);
    return new Promise((resolve) => this.takenAway.set(id, resolve));
  }

  /** @param {() => boolean} isDone @param {number} ms @param {AbortSignal} signal
   * @param {boolean} [holdsProcess] */
  async wait(isDone, ms, signal, holdsProcess = false) {
    const woken = new AbortController();
    const check = () => (signal.aborted || isDone()) && woken.abort();
    this.watchers.add(check);
    signal.addEventListener("abort", check);
    if (ms && !isDone()) await sleep(ms, woken.signal, holdsProcess);
    signal.removeEventListener("abort", check);
    this.watchers.delete(check);
  }

  /** @param {string} target NAME or NAME:VERB @param {any} input the query and the body
   * @param {AbortSignal} signal */
  async answer(target, { id, value, token, wait_ms: waitMs = 0 }, signal) {
    const [name, verb] = target.split(":");
    const holds = () => this.holder(name)?.id === id;
    if (verb === "acquire") {
      const queue = this.queues.get(name) ?? [];
      if (!queue.some((place) => place.id === id)) queue.push({ id, value, token: ++this.tokens });
      this.queues.set(name, queue);
      for (const check of this.watchers) check();
      await this.wait(holds, waitMs, signal, true);
    } else if (verb === "renew") {
      await this.wait(() => !holds(), waitMs, signal);
    } else if (verb === "release") {
      this.remove(name, id);
      this.takenAway.get(id)?.();
    } else {
      const hasChanged = () => (this.holder(name)?.token ?? 0) !== Number(token);
      await this.wait(hasChanged, Number(waitMs), signal);
    }
    const holder = this.holder(name);
    return { held: holds(), holder, token: holder?.token, fence: `${name}:${holder?.token}` };
  }
}

module.exports = { MemoryLocks };
