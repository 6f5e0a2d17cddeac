// An OpenFeature provider over the flags of a client.
"use strict";
const { createRequire } = require("node:module");
const { resolve } = require("node:path");
const { invalid } = require("./options");

/**
 * Loads the optional peer dependency. npm installs a path as a symbolic link, from which the
 * application's packages are not visible, so the application's own folder is searched too.
 * @returns {typeof import("@openfeature/server-sdk")}
 */
function loadOpenFeature() {
  const literal = () => require("@openfeature/server-sdk"); // bundlers can follow this one
  const beside = () => createRequire(resolve(process.argv[1] ?? "repl"))("@openfeature/server-sdk");
  for (const attempt of [literal, beside]) {
    try {
      return attempt();
    } catch (error) {
      if (Object(error).code !== "MODULE_NOT_FOUND") throw error;
    }
  }
  throw invalid("OpenFeature needs: npm install @openfeature/server-sdk");
}

/** @type {typeof import("../openfeature").createProvider} */
const createProvider = (client) => {
  const { OpenFeatureEventEmitter, ProviderEvents } = loadOpenFeature();
  const events = new OpenFeatureEventEmitter();
  /** @param {readonly string[]} names */
  const onChange = (names) =>
    events.emit(ProviderEvents.ConfigurationChanged, { flagsChanged: [...names] });
  // There is no `initialize`: until that had ended, OpenFeature would answer with the defaults.
  const ready = client.flags();
  ready.then((flags) => flags.on("change", onChange), () => {});
  /** @param {string} name @param {any} defaultValue @param {object} context */
  const evaluate = async (name, defaultValue, context) => {
    const type = /** @type {import("../index").FlagType} */ (typeof defaultValue);
    const { value, variant, reason, metadata, errorCode, errorMessage } =
      await (await ready).evaluate(name, context, type);
    // OpenFeature's callers may change what they get.
    const own = typeof value === "object" ? structuredClone(value) : value;
    return { value: own ?? defaultValue, variant, reason, flagMetadata: { ...metadata },
      errorCode: /** @type {any} */ (errorCode), errorMessage };
  };
  return {
    metadata: { name: "confman" },
    runsOn: "server",
    events,
    resolveBooleanEvaluation: evaluate,
    resolveStringEvaluation: evaluate,
    resolveNumberEvaluation: evaluate,
    resolveObjectEvaluation: evaluate,
  };
};

/** @type {typeof import("../openfeature").setupFlags} */
const setupFlags = async (client) => {
  const { OpenFeature } = loadOpenFeature();
  await Promise.all([OpenFeature.setProviderAndWait(createProvider(client)), client.flags()]);
  return OpenFeature.getClient();
};

module.exports = { createProvider, setupFlags };
