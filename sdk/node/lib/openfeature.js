// An OpenFeature provider over the flags of a client.
"use strict";
const { createRequire } = require("node:module");
const { resolve } = require("node:path");
const { Flags } = require("./flags");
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
  const { OpenFeatureEventEmitter, ProviderEvents, ProviderNotReadyError } = loadOpenFeature();
  const events = new OpenFeatureEventEmitter();
  const eventOf =
    { ready: ProviderEvents.Ready, stale: ProviderEvents.Stale, error: ProviderEvents.Error };
  const ready = client.flags();
  /** @type {import("../index").Flags | undefined} OpenFeature tracks only after `initialize`. */
  let loaded;
  ready.then((flags) => (loaded = flags), () => {}); // `initialize` reports a failure
  /** The state that OpenFeature knows. */
  let announced = "ready";
  let isOpen = false;
  /** @this {unknown} @param {readonly string[]} names */
  function onChange(names) {
    const flagsChanged = this instanceof Flags ? Flags.withShortNames(this, names) : [...names];
    events.emit(ProviderEvents.ConfigurationChanged, { flagsChanged });
  }
  /** @param {import("../index").FlagStatus} status */
  const onStatus = ({ state, cause }) => {
    if (state === announced) return;
    announced = state;
    const code = state === "error" ? { errorCode: "PROVIDER_NOT_READY" } : {};
    events.emit(eventOf[state], { message: cause, ...code });
  };
  const initialize = async () => {
    isOpen = true;
    const flags = await ready;
    if (!isOpen) return;
    flags.on("change", onChange);
    // OpenFeature sets the status after this function, so it would overwrite an event from here.
    setImmediate(() => isOpen && onStatus(flags.on("status", onStatus).status));
    announced = flags.status.state === "error" ? "error" : "ready";
    if (announced === "error") throw new ProviderNotReadyError(flags.status.cause);
  };
  const onClose = async () => {
    isOpen = false;
    void ready.then((flags) => flags.off("change", onChange).off("status", onStatus), () => {});
  };
  /** @param {string} name @param {any} defaultValue @param {object} context
   * @param {import("../index").FlagType} [type] */
  const evaluate = async (name, defaultValue, context, type) => {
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
    initialize,
    onClose,
    track: (metric, context, details) => loaded?.track(metric, context, details?.value ?? NaN),
    resolveBooleanEvaluation: (name, value, context) => evaluate(name, value, context, "boolean"),
    resolveStringEvaluation: (name, value, context) => evaluate(name, value, context, "string"),
    resolveNumberEvaluation: (name, value, context) => evaluate(name, value, context, "number"),
    // This default may be any JSON value, so only an object says what the caller expects.
    resolveObjectEvaluation: (name, value, context) =>
      evaluate(name, value, context, typeof value === "object" ? "object" : undefined),
  };
};

/** @type {typeof import("../openfeature").setupFlags} */
const setupFlags = async (client) => {
  const { OpenFeature, ProviderNotReadyError } = loadOpenFeature();
  await OpenFeature.setProviderAndWait(createProvider(client)).catch((error) => {
    if (!(error instanceof ProviderNotReadyError)) throw error;
  });
  await new Promise(setImmediate); // for the status of a start from the cache file
  return OpenFeature.getClient();
};

module.exports = { createProvider, setupFlags };
