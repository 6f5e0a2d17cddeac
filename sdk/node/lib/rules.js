// Turns compiled flags into closures, and runs them. See docs/internals/formats/flag-rules.md.
"use strict";
const { HASHES } = require("./hashes");
const {
  VERSION_STYLES, admit, compare, giveUp, ipv4Of, isPlain, isSame, isSmallInteger, isTrue, numberOf,
  textOf, timeOf, typeOf,
} = require("./operands");

/**
 * @typedef {import("../index").Evaluation} Evaluation
 * @typedef {{name: string, results: any[], rule: unknown, deleted?: boolean}} CompiledFlag
 * @typedef {{form: CompiledFlag, results: Evaluation[], rule?: Rule, count: number}} Flag
 *   It gets its results and its rule at its first evaluation.
 * @typedef {{set: FlagSet, context: object, depth: number, prerequisites: Flag[] | undefined}} Run
 * @typedef {(root: any, run: Run) => any} Rule
 * @typedef {(...args: any[]) => Rule} Operation
 */

const PREREQUISITE_DEPTH_MAX = 8;
const NOT_PRINTABLE = /[^ -~]/;

/** Results are shared by all callers, so none may change them.
 * @template T @param {T} value */
function freeze(value) {
  if (typeof value === "object" && value !== null) Object.values(value).forEach(freeze);
  return Object.freeze(value);
}

/** Converts a response of OFREP.
 * @param {string} flag @param {any} response @param {Evaluation["source"]} source
 * @returns {Evaluation} */
function toEvaluation(flag, response, source) {
  const { value, variant, reason = "ERROR", metadata = {}, errorCode, errorDetails } = response;
  return freeze(
    { flag, value, variant, reason, metadata, errorCode, errorMessage: errorDetails, source });
}

/** @param {(a: any) => unknown} apply @returns {Operation} */
const unary = (apply) => (argument) => {
  const a = compile(argument);
  return (root, run) => apply(a(root, run));
};

/** @param {(a: any, b: any) => unknown} apply @returns {Operation} */
const binary = (apply) => (left, right) => {
  const [a, b] = [compile(left), compile(right)];
  return (root, run) => apply(a(root, run), b(root, run));
};

/** @param {(a: number, b: number) => number} apply */
const arithmetic = (apply) => binary((a, b) => {
  const result = apply(numberOf(a), numberOf(b));
  return Number.isFinite(result) ? result : giveUp();
});

/** @param {boolean} stopsAt @returns {Operation} */
const logical = (stopsAt) => (...args) => {
  const rules = args.map(compile);
  return (root, run) => {
    let value = null;
    for (let i = 0; i < rules.length; i++) {
      value = rules[i](root, run);
      if (isTrue(value) === stopsAt) break;
    }
    return value;
  };
};

/** @param {"some" | "every"} method @returns {Operation} */
const quantifier = (method) => (list, test) => {
  const [a, b] = [compile(list), compile(test)];
  return (root, run) => {
    const items = a(root, run);
    return Array.isArray(items) && items.length > 0 &&
      items[method]((item) => isTrue(b(item, run)));
  };
};

/** @param {unknown} a @param {unknown} b */
const areStrings = (a, b) => typeof a === "string" && typeof b === "string";

/** @param {unknown} a @param {unknown} b */
function isIn(a, b) {
  if (typeof b === "string") return typeof a !== "object" && b.includes(textOf(a));
  return Array.isArray(b) && b.some((item) => isSame(a, item));
}

/** @param {Flag} flag */
function prepare(flag) {
  const { name, results, rule } = flag.form;
  flag.results = results.map((result) => toEvaluation(name, result, "local"));
  return (flag.rule = compile(rule));
}

/** @param {Flag} flag @param {Run} run */
function resultOf(flag, run) {
  const index = (flag.rule ?? prepare(flag))(run.context, run);
  return (typeof index === "number" && flag.results[index]) || giveUp();
}

/** @type {Record<string, Operation>} */
const operations = {
  value: (constant) => () => constant,
  var(names, otherwise = null) {
    const fallback = compile(otherwise);
    return (root, run) => {
      let value = root;
      for (let i = 0; i < names.length; i++) {
        if (typeof value !== "object" || value === null) return fallback(root, run);
        if (value !== run.context && !isPlain(value)) giveUp();
        value = Object.hasOwn(value, names[i]) ? value[names[i]] : undefined;
      }
      return value === undefined ? fallback(root, run) : admit(value);
    };
  },
  now: () => () => Math.floor(Date.now() / 1000),
  random: () => () => Math.floor(Math.random() * 2 ** 31),
  shared: (name) => (root, run) => (run.set.shared.get(name) ?? giveUp)(root, run),
  variant: (name) => (_, run) => {
    const flag = run.set.flags.get(name);
    if (!flag || ++run.depth >= PREREQUISITE_DEPTH_MAX) return giveUp();
    const result = resultOf(flag, run);
    run.depth--;
    (run.prerequisites ??= []).push(flag);
    return result.errorCode ? giveUp() : result.variant ?? null;
  },
  if(...args) {
    const rules = args.map(compile);
    const last = rules.length - 1;
    return (root, run) => {
      for (let i = 0; i < last; i += 2) {
        if (isTrue(rules[i](root, run))) return rules[i + 1](root, run);
      }
      return rules[last](root, run);
    };
  },
  switch(argument, cases, otherwise) {
    const [a, fallback] = [compile(argument), compile(otherwise)];
    const branches = new Map();
    for (const [scalar, then] of cases) {
      if (!branches.has(scalar)) branches.set(scalar, compile(then));
    }
    return (root, run) => (branches.get(a(root, run)) ?? fallback)(root, run);
  },
  and: logical(false),
  or: logical(true),
  not: unary((a) => !isTrue(a)),
  type: unary(typeOf),
  "===": binary(isSame),
  "==": binary((a, b) => (areStrings(a, b) ? a === b : compare(a, b) === 0)),
  "<": binary((a, b) => compare(a, b) < 0),
  "<=": binary((a, b) => compare(a, b) <= 0),
  one_of(argument, scalars) {
    const [a, set] = [compile(argument), new Set(scalars)];
    return (root, run) => set.has(a(root, run));
  },
  in: binary(isIn),
  starts_with: binary((a, b) => (areStrings(a, b) ? a.startsWith(b) : null)),
  ends_with: binary((a, b) => (areStrings(a, b) ? a.endsWith(b) : null)),
  cat(...args) {
    const rules = args.map(compile);
    return (root, run) => {
      let text = "";
      for (let i = 0; i < rules.length; i++) text += textOf(rules[i](root, run));
      return text;
    };
  },
  lower: unary((a) =>
    (typeof a === "string" ? a.replace(/[A-Z]+/g, (s) => s.toLowerCase()) : null)),
  matches(argument, pattern) {
    const expression = new RegExp(pattern);
    return unary((a) =>
      typeof a === "string" && (NOT_PRINTABLE.test(a) ? giveUp() : expression.test(a)))(argument);
  },
  "+": arithmetic((a, b) => a + b),
  "-": arithmetic((a, b) => a - b),
  "*": arithmetic((a, b) => a * b),
  "/": arithmetic((a, b) => a / b),
  // Adding 0 turns a negative zero into 0.
  "%": arithmetic((a, b) => (isSmallInteger(a) && isSmallInteger(b) ? (a % b) + 0 : NaN)),
  merge(...args) {
    const rules = args.map(compile);
    return (root, run) => rules.flatMap((rule) => rule(root, run));
  },
  some: quantifier("some"),
  all: quantifier("every"),
  time: unary(timeOf),
  ipv4: unary(ipv4Of),
  version: (style, argument) => unary(VERSION_STYLES.get(style) ?? giveUp())(argument),
  split(name, prefix, argument, suffix, modulus, bounds, thens) {
    const hash = HASHES.get(name) ?? giveUp();
    const [a, branches] = [compile(argument), thens.map(compile)];
    return (root, run) => {
      const text = a(root, run);
      const whole = typeof text === "string" ? hash(prefix, text, suffix) : giveUp();
      const bucket = modulus ? whole % modulus : whole;
      let i = 0;
      while (i < bounds.length && bounds[i] <= bucket) i++;
      return branches[i](root, run);
    };
  },
};
const OPERATIONS = new Map(Object.entries(operations));

/** What cannot be compiled, such as `remote`, gives up only in an evaluation that reaches it.
 * @param {unknown} rule @returns {Rule} */
function compile(rule) {
  if (!Array.isArray(rule)) return typeof rule === "object" && rule ? giveUp : () => rule;
  try {
    return OPERATIONS.get(rule[0])?.(...rule.slice(1)) ?? giveUp;
  } catch {
    return giveUp;
  }
}

/** The flags of one environment. */
class FlagSet {
  constructor() {
    /** @type {Map<string, Flag>} */
    this.flags = new Map();
    /** @type {Map<string, Rule>} */
    this.shared = new Map();
    /** @type {Record<string, unknown>} */
    this.sharedForms = {};
  }

  /** @param {Record<string, unknown>} forms */
  setShared(forms) {
    this.sharedForms = forms;
    this.shared = new Map(Object.entries(forms).map(([name, rule]) => [name, compile(rule)]));
  }

  /** @param {CompiledFlag} form */
  setFlag(form) {
    this.flags.set(form.name, { form, results: [], rule: undefined, count: 0 });
  }

  /** Evaluates and counts a flag. Returns undefined if only the server can evaluate it.
   * @param {Flag} flag @param {object} context */
  evaluate(flag, context) {
    /** @type {Run} */
    const run = { set: this, context, depth: 0, prerequisites: undefined };
    try {
      const result = resultOf(flag, run);
      flag.count++;
      if (run.prerequisites) for (const prerequisite of run.prerequisites) prerequisite.count++;
      return result;
    } catch {
      return undefined;
    }
  }
}

module.exports = { FlagSet, toEvaluation };
