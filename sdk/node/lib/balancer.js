// Chooses among the instances of a service.
"use strict";
const { invalid, refuseUnknown } = require("./options");

/** @typedef {import("../index").Instance} Instance */

/** Returns the instances that pass the test, or all of them if none does.
 * @param {readonly Instance[]} instances @param {(instance: Instance) => boolean} test */
function prefer(instances, test) {
  const preferred = instances.filter(test);
  return preferred.length ? preferred : instances;
}

/** @param {import("../index").ServiceOptions} options */
function resolveChoice(options) {
  refuseUnknown(options, ["weighted", "zone", "avoidMs"]);
  const { weighted = false, zone = "", avoidMs = 30000 } = options;
  if (typeof weighted !== "boolean") throw invalid("weighted must be true or false");
  if (typeof zone !== "string") throw invalid("zone must be a string");
  if (!Number.isFinite(avoidMs) || avoidMs < 0) throw invalid("avoidMs must be 0 or more");
  return { weighted, zone, avoidMs };
}

class Balancer {
  /** @param {ReturnType<typeof resolveChoice>} choice */
  constructor(choice) {
    this.choice = choice;
    /** @type {readonly Instance[]} */
    this.instances = Object.freeze([]);
    /** @type {readonly Instance[]} */
    this.candidates = [];
    /** @type {Map<string, number>} When the avoidance of each failing instance ends. */
    this.avoided = new Map();
    /** When the first avoidance ends. */
    this.validUntil = Infinity;
    /** @type {Map<string, number>} What smooth weighted round robin owes each candidate. */
    this.credits = new Map();
    this.turn = Math.floor(Math.random() * 2 ** 16);
  }

  /** @param {readonly Instance[]} instances */
  update(instances = this.instances) {
    const { avoided, choice: { weighted, zone } } = this;
    const now = performance.now();
    this.validUntil = Infinity;
    for (const [id, end] of avoided) {
      if (end <= now) avoided.delete(id);
      else this.validUntil = Math.min(this.validUntil, end);
    }
    let candidates = weighted ? prefer(instances, ({ weight }) => weight > 0) : instances;
    candidates = prefer(candidates, ({ id }) => !avoided.has(id));
    if (zone) candidates = prefer(candidates, (instance) => instance.zone === zone);
    // A report that leaves the same candidates must not send every call to the first of them.
    const isSame = candidates.length === this.candidates.length &&
      candidates.every((instance, i) => instance === this.candidates[i]);
    if (!isSame) this.credits.clear();
    [this.instances, this.candidates] = [instances, candidates];
  }

  /** @param {string} id */
  avoid(id) {
    this.avoided.set(id, performance.now() + this.choice.avoidMs);
    this.update();
  }

  /** There must be an instance. */
  pick() {
    if (this.avoided.size && performance.now() >= this.validUntil) this.update();
    const { candidates, credits } = this;
    if (!this.choice.weighted || !candidates[0].weight) {
      return candidates[this.turn++ % candidates.length];
    }
    let [best, most, total] = [candidates[0], -Infinity, 0];
    for (const instance of candidates) {
      const credit = (credits.get(instance.id) ?? 0) + instance.weight;
      credits.set(instance.id, credit);
      total += instance.weight;
      if (credit > most) [best, most] = [instance, credit];
    }
    credits.set(best.id, most - total);
    return best;
  }
}

module.exports = { Balancer, resolveChoice };
