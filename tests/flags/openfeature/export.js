// Evaluates every flag of a flagd file with flagd's own library. Reads {file, contexts} from the
// standard input, and prints {name: [variant, for each context]}. The variant is null if there is
// none, and false after an error.
const { readFileSync } = require("node:fs");
const { FlagdCore } = require("@openfeature/flagd-core");

const silent = { error() {}, warn() {}, info() {}, debug() {} };
const { file, contexts } = JSON.parse(readFileSync(0, "utf8"));
const core = new FlagdCore(undefined, silent);
core.setConfigurations(file);

/** @type {(name: string, sample: any, context: object) => string | null | false} */
const variant = (name, sample, context) => {
  const result = core.resolve(typeof sample, name, sample, context, silent);
  return result.errorCode ? false : (result.variant ?? null);
};

const results = Object.entries(JSON.parse(file).flags).map(([name, flag]) => [
  name,
  contexts.map((/** @type {object} */ x) => variant(name, Object.values(flag.variants)[0], x)),
]);
console.log(JSON.stringify(Object.fromEntries(results)));
