// Finds the developer's login, which `confman login` has saved.
"use strict";
const { readFileSync } = require("node:fs");
const { join } = require("node:path");

/**
 * @typedef {{context: string, addresses: string[], endpoint: string, token: string,
 *   cacert: string, cert: string, key: string, insecure_skip_tls_verify: boolean}} Login
 */

/** A file that is missing or malformed has no logins.
 * @param {NodeJS.ProcessEnv} env @returns {Login[]} */
function readLogins({ XDG_CONFIG_HOME: folder, HOME: home }) {
  if (!folder && !home) return [];
  const isWhole = (/** @type {any} */ login) => Array.isArray(login?.addresses) && login.endpoint &&
    ["endpoint", "token", "cacert", "cert", "key"].every((name) => typeof login[name] === "string");
  try {
    const path = join(folder || `${home}/.config`, "confman", "logins.json");
    return JSON.parse(readFileSync(path, "utf8")).logins.filter(isWhole);
  } catch {
    return [];
  }
}

/**
 * Returns the options with the login's servers, TLS files and token, or undefined if there is no
 * login. The login replaces the endpoints, so that its token goes to no other server.
 * @param {import("../index").Options} options @param {NodeJS.ProcessEnv} env
 * @param {string | undefined} endpoint the first one that is configured
 */
function withLogin(options, env, endpoint) {
  const address = endpoint?.trim().replace(/^https?:\/\//, "");
  const find = () => readLogins(env).find(({ context, addresses }) =>
    context === (env.CONFMAN_CONTEXT ?? "") && (!address || addresses.includes(address)));
  const login = find();
  if (!login) return undefined;
  let { token } = login;
  const renew = () => {
    const now = find();
    if (now?.token && now.endpoint === login.endpoint) token = now.token;
    return token;
  };
  const { cacert, cert, key, insecure_skip_tls_verify: insecureSkipTlsVerify = false } = login;
  // A login without TLS settings may rely on the variables, so it must not switch TLS off.
  return { ...options, endpoints: login.endpoint.split(","), token: token && renew, cert, key,
    ...(cacert || insecureSkipTlsVerify ? { cacert, insecureSkipTlsVerify } : {}) };
}

module.exports = { withLogin };
