// Evaluates generated rules with flagd's own library. Reads {flags, cases}, and prints the cases
// whose result differs. An error counts as off, as it does for an application.
const { FlagdCore } = require("@openfeature/flagd-core");

const { flags, cases } = JSON.parse(require("node:fs").readFileSync(0, "utf8"));
const quiet = { debug() {}, info() {}, warn() {}, error() {} };
const core = new FlagdCore();
core.setConfigurations(JSON.stringify({ flags }));
for (const [name, context, wanted] of cases)
  if (core.resolveBooleanEvaluation(name, false, context, quiet).value !== wanted)
    console.log(name, JSON.stringify(context));
