// Combines the options with the CONFMAN_ variables, and validates them.
"use strict";
const { X509Certificate, createPrivateKey, randomBytes } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { hostname } = require("node:os");
const { parse } = require("node:path");
const { createSecureContext } = require("node:tls");
const { readKey } = require("./cipher");
const { ConfmanError, messageOf } = require("./errors");
const { withLogin } = require("./login");
const { checkToken } = require("./tokens");

/** @typedef {import("../index").Options} Options */

const KNOWN = ["endpoints", "token", "user", "password", "passwordFile", "cacert", "cert", "key",
  "insecureSkipTlsVerify", "timeoutMs", "environment", "name", "instance", "labels", "cacheFile",
  "namespace", "tokenFile", "strictReads", "project", "cacheKeyFile"];

/** @param {string} message */
const invalid = (message) => new ConfmanError("options", message);

/** @param {object} options @param {string[]} known */
function refuseUnknown(options, known) {
  const name = Object.keys(options).find((key) => !known.includes(key));
  if (name) throw invalid(`unknown option ${name}; the options are ${known.join(", ")}`);
}

/** @param {string} path @param {string} what @param {BufferEncoding} encoding */
function readText(path, what, encoding = "utf8") {
  try {
    return readFileSync(path, encoding);
  } catch (error) {
    throw invalid(`cannot read the ${what} ${path}: ${messageOf(error)}`);
  }
}

/** Accepts a duration or a number of seconds, and returns NaN for anything else.
 * @param {string} text */
function parseTimeout(text) {
  const [, number, unit = "s"] = /^([\d.]+)(ms|s|m|h)?$/.exec(text) ?? [];
  return Number(number) * Number({ ms: 1, s: 1e3, m: 6e4, h: 36e5 }[unit]);
}

/** @param {string} name @param {NodeJS.ProcessEnv} env */
function parseBoolean(name, env) {
  const text = env[name] || "false";
  if (!/^(true|false|1|0)$/i.test(text)) throw invalid(`${name} must be true or false`);
  return /^(true|1)$/i.test(text);
}

/** @param {string} path */
function readToken(path) {
  const [text, what] = [readText(path, "token file"), `the token file ${path}`];
  if (text.includes("\uFFFD")) throw invalid(`${what} is not UTF-8; save it as UTF-8`);
  return checkToken(text, what);
}

/** Returns the first token, and the function that renews it if there is one.
 * @param {Options} options @param {NodeJS.ProcessEnv} env */
function tokenOf(options, env) {
  const given = options.token || options.tokenFile || options.user;
  const { token, tokenFile, user } = given ? options : {
    token: env.CONFMAN_TOKEN?.trim(), tokenFile: env.CONFMAN_TOKEN_FILE, user: env.CONFMAN_USER,
  };
  if (tokenFile ? token || user : typeof token === "function" && user) {
    throw invalid(given ? "the credentials conflict; pass only one of token, tokenFile and user"
      : "the credentials conflict; set only one of CONFMAN_TOKEN, CONFMAN_TOKEN_FILE and " +
        "CONFMAN_USER");
  }
  if (tokenFile) return { token: readToken(tokenFile), tokenSource: () => readToken(tokenFile) };
  if (typeof token === "function") return { token: "", tokenSource: token };
  return { token: (token ?? "").trim(), tokenSource: undefined };
}

/** @param {Options} options @param {NodeJS.ProcessEnv} env */
function credentials(options, env) {
  const given = options.token || options.user;
  const { token, tokenSource } = tokenOf(options, env);
  if (/[^ -~]/.test(token)) throw invalid("the token (CONFMAN_TOKEN) must be one line of ASCII");
  const login = token || tokenSource ? "" : (given ? options.user : env.CONFMAN_USER) ?? "";
  const [user, ...rest] = options.password ? [login] : login.split(":");
  const fixed = options.password || rest.join(":");
  const file = options.passwordFile || env.CONFMAN_PASSWORD_FILE;
  const password = () => {
    if (fixed) return Buffer.from(fixed);
    if (!file) throw invalid(`user ${user} has no password; set CONFMAN_PASSWORD_FILE`);
    // As on the command line, all bytes of the line count, also a byte order mark.
    const [line] = readText(file, "password file", "latin1").split(/\r?(?:\n|$)/);
    if (!line) throw invalid(`the first line of the password file ${file} is empty`);
    return Buffer.from(line, "latin1");
  };
  /** Returns the Authorization header, or "" if there are no credentials. */
  const authorization = () => {
    if (!user) return token && `Bearer ${token}`;
    return `Basic ${Buffer.concat([Buffer.from(`${user}:`), password()]).toString("base64")}`;
  };
  return { user, token, tokenSource, authorization };
}

/** Whether TLS files are whole, and the key belongs to the certificate. It may also throw.
 * @param {(string | undefined)[]} texts */
function areComplete(texts) {
  const [, cert, key] = texts;
  const isWhole = (/** @type {string} */ text) =>
    /-----END [^-]+-----/.test(text) && !/^-/m.test(text.replace(/^[^]*-----END [^-]+-----/, ""));
  return texts.every((text) => text === undefined || isWhole(text)) &&
    (!cert || !key || new X509Certificate(cert).checkPrivateKey(createPrivateKey(key)));
}

/** Returns undefined if no TLS option is set.
 * @param {Options} options @param {NodeJS.ProcessEnv} env */
function tlsOptions(options, env) {
  const skipByDefault = parseBoolean("CONFMAN_INSECURE_SKIP_TLS_VERIFY", env);
  const skip = (options.insecureSkipTlsVerify ?? skipByDefault) === true;
  const paths = [options.cacert || env.CONFMAN_CACERT, options.cert || env.CONFMAN_CERT,
    options.key || env.CONFMAN_KEY];
  if (!skip && !paths.some(Boolean)) return undefined;
  const read = () => paths.map((path) => (path ? readText(path, "TLS file") : undefined));
  /** @param {(string | undefined)[]} texts */
  const contextOf = ([ca, cert, key]) => {
    if (!cert !== !key) throw invalid("CONFMAN_CERT and CONFMAN_KEY must be set together");
    try {
      if (ca !== undefined) new X509Certificate(ca); // createSecureContext ignores invalid text
      return createSecureContext({ ca, cert, key });
    } catch (error) {
      throw invalid(`cannot use ${paths.filter(Boolean).join(", ")} for TLS: ${messageOf(error)}`);
    }
  };
  let texts = read();
  let secureContext = contextOf(texts);
  /** Returns the options for a new connection, from the files as they are now. */
  return () => {
    try {
      const now = read();
      if (now.some((text, i) => text !== texts[i]) && areComplete(now)) {
        [secureContext, texts] = [contextOf(now), now];
      }
    } catch {
      // The files are being replaced, so the previous ones stay in use.
    }
    return { secureContext, rejectUnauthorized: !skip };
  };
}

/** @param {string} name @param {boolean} tls */
function parseEndpoint(name, tls) {
  if (/^unix:./.test(name)) return { name, secure: tls, address: { socketPath: name.slice(5) } };
  const form = /^(?:(https?):\/\/)?(?:\[([\da-f:.]+)\]|([\w.-]+))(?::(\d{1,5}))?\/?$/i;
  const [, scheme = tls ? "https" : "http", ipv6, other, port] = form.exec(name) ?? [];
  const host = ipv6 ?? other;
  if (!host || Number(port) > 65535) {
    // The text is not quoted, because it may contain a password.
    throw invalid("an endpoint (CONFMAN_ENDPOINT) must be HOST:PORT, http://HOST:PORT, " +
      "https://HOST:PORT or unix:PATH");
  }
  const secure = scheme.toLowerCase() === "https";
  if (tls && !secure) throw invalid(`endpoint ${name} conflicts with TLS options; use https://`);
  const usual = name.includes("://") ? undefined : 2379; // a URL has the port of its scheme
  return { name, secure, address: { host, port: port ?? usual } };
}

/** Returns the part of the X-Confman-Client header that follows the instance.
 * @param {Options} options @param {NodeJS.ProcessEnv} env */
function labels(options, env) {
  // boot_id lets rollouts distinguish a restart from a reconnection.
  const all = new Map([["host", hostname()], ["boot_id", randomBytes(4).toString("hex")]]);
  for (const pair of (env.CONFMAN_LABELS ?? "").split(/[,\n]/).filter((text) => text.trim())) {
    const [name, ...value] = pair.split("=");
    if (!value.length) throw invalid("CONFMAN_LABELS must have the form NAME=VALUE,NAME=VALUE");
    all.set(name.trim(), value.join("=").trim());
  }
  for (const [name, value] of Object.entries(options.labels ?? {})) all.set(name, String(value));
  return [...all].map(([name, value]) => {
    if (!/^[\w.~/-]{1,128}$/.test(name) || Buffer.byteLength(value) > 128) {
      throw invalid(`invalid label "${name}": a name has letters, digits and ._~/-, ` +
        "and a value at most 128 bytes");
    }
    return `; ${name}=${encodeURIComponent(value)}`;
  }).join("");
}

/** Returns the servers and the credentials. Those of a login apply only if there are no others.
 * @param {Options} given @param {NodeJS.ProcessEnv} env @param {string} project */
function connection(given, env, project) {
  const named = given.endpoints ??
    (env.CONFMAN_ENDPOINT || undefined)?.split(",").filter((name) => name.trim());
  if (named && (!Array.isArray(named) || !named.length)) {
    throw invalid("endpoints must be a non-empty array");
  }
  const needsLogin = Boolean(project) && ![given.token, given.tokenFile, given.user, given.cert,
    env.CONFMAN_TOKEN, env.CONFMAN_TOKEN_FILE, env.CONFMAN_USER, env.CONFMAN_CERT].some(Boolean);
  const login = needsLogin ? withLogin(given, env, named?.[0]) : undefined;
  const options = login ?? given;
  const tls = tlsOptions(options, env);
  const names = login?.endpoints ?? named ?? ["127.0.0.1:2379"];
  const endpoints = names.map((name) => parseEndpoint(name.trim(), Boolean(tls)));
  return { ...credentials(options, login ? {} : env), needsLogin, tls, endpoints };
}

/** @param {Options} options @param {NodeJS.ProcessEnv} env */
function resolveOptions(options, env) {
  refuseUnknown(options, KNOWN);
  const project = options.project ?? env.CONFMAN_PROJECT ?? "";
  if (typeof project !== "string" || !/^[a-z\d-]{0,32}$/.test(project)) {
    throw invalid("the project (CONFMAN_PROJECT) has up to 32 lower-case letters, digits and -");
  }
  const cacheKeyFile = options.cacheKeyFile ?? env.CONFMAN_CACHE_KEY_FILE;
  const timeoutMs = options.timeoutMs ?? parseTimeout(env.CONFMAN_TIMEOUT || "5s");
  if (typeof timeoutMs !== "number" || !(timeoutMs > 0 && timeoutMs < 2 ** 31)) {
    throw invalid("the timeout (CONFMAN_TIMEOUT) must be a positive duration, such as 5s");
  }
  const strictReads = options.strictReads ?? parseBoolean("CONFMAN_STRICT_READS", env);
  if (typeof strictReads !== "boolean") throw invalid("strictReads must be true or false");
  return {
    ...connection(options, env, project),
    project,
    timeoutMs,
    labels: labels(options, env),
    strictReads,
    // It is empty if the server chooses it.
    environment: options.environment || env.CONFMAN_ENVIRONMENT || "",
    name: options.name || env.CONFMAN_CLIENT || parse(process.argv[1] || "node").name,
    instance: options.instance || env.CONFMAN_INSTANCE ||
      `${hostname().slice(0, 64)}/${process.pid}/${randomBytes(4).toString("hex")}`,
    cacheFile: options.cacheFile ?? (env.CONFMAN_CACHE_FILE || undefined),
    cacheKey: cacheKeyFile ? readKey(cacheKeyFile, env) : undefined,
    namespace: options.namespace || "",
  };
}

module.exports = { resolveOptions, refuseUnknown, invalid };
