// Requests as whoever has signed in. The session is a cookie that scripts cannot read.
import { h, button, field, dialog, note, sentence } from "./dom.js";
import { faultsOf, messageOf } from "./refusal.js";

/** @type {{user: string | null, authentication: boolean, admin: boolean, roles: any[],
 *   audited?: boolean}} */
let me = { user: null, authentication: false, admin: true, roles: [] };
let asking = null,
  ended = null; // the session that the open sign-in dialog will replace
const ROOT = "root";
const forbidden = new Set(); // paths that peek was refused in this session
const listeners = new Set();

// As /v1/me tells: {user, authentication, admin, roles}.
export const who = () => me;
export const onSession = (f) => listeners.add(f);

function remember(next) {
  const before = me;
  me = next;
  forbidden.clear();
  for (const f of listeners) f(me, before);
}

export class Refused extends Error {
  constructor(status, body) {
    super(messageOf(status, body) + (body?.help ? ` ${sentence(body.help)}` : ""));
    this.status = status;
    this.code = body && body.code;
    this.body = body;
    this.faults = faultsOf(this);
  }
}

// Numbers that a double would change stay as they were written.
export const exact = (key, value, context) =>
  typeof value === "number" && context.source !== String(value)
    ? JSON.rawJSON(context.source)
    : value;

// How old the server's own state may be, in milliseconds, each time it says so.
const agers = new Set();
export const onAge = (f) => agers.add(f);

function hearAge(answer) {
  const age = answer.headers.get("x-confman-age-ms");
  if (age !== null) for (const f of agers) f(Number(age));
  if (answer.headers.has("x-confman-replication"))
    note("Warning: the home region has the change, but this region still serves the old state.");
  return answer;
}

/** @type {import("./scope.js").Project | null} */
let project = null;
/** The project to which the open view is narrowed. Requests name it to the server. */
export const selectedProject = () => project;
/** @param {import("./scope.js").Project | null} next */
export const selectProject = (next) => void (project = next);

async function send(method, path, body, headers, signal) {
  const all = { ...headers };
  if (project) all["x-confman-project"] = project.name;
  if (body !== undefined) all["content-type"] ??= "application/json";
  try {
    return hearAge(
      await fetch(path, {
        method,
        body,
        signal,
        headers: all,
        credentials: "same-origin",
        cache: "no-store",
      }),
    );
  } catch {
    throw new Error("The server cannot be reached.");
  }
}

async function refusal(answer) {
  let body = null;
  try {
    body = JSON.parse(await answer.text(), exact);
  } catch {
    /* not JSON: the status says it */
  }
  return new Refused(answer.status, body);
}

async function once(method, path, body, headers, signal) {
  const text =
    body === undefined || typeof body === "string" || body instanceof Uint8Array
      ? body
      : JSON.stringify(body);
  const answer = await send(method, path, text, headers, signal);
  if (!answer.ok) throw await refusal(answer);
  return JSON.parse((await answer.text()) || "null", exact);
}

/** @type {Map<string, string>} the idempotency keys of the writes whose outcome is unknown */
const unanswered = new Map();
const REPEATED =
  "This is done already: your earlier attempt succeeded, but its response was lost.";

/**
 * True if the server has not repeated a write, because an earlier attempt had succeeded.
 * @param {any} e
 */
export const isRepeated = (e) => e.code === "region_repeated";
/**
 * Catches that refusal for a caller that goes on without the response.
 * @param {any} e
 */
export const acceptRepeated = (e) => (isRepeated(e) ? {} : Promise.reject(e));

/**
 * Sends a request. If a write gets no answer, the same write is next sent with the same idempotency
 * key, so that no member applies it twice.
 * @param {string} method @param {string} path @param {any} [body]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<any>}
 */
export async function call(method, path, body, headers) {
  if (method === "GET" || /[?&]dry_run=/.test(path)) return signedIn(method, path, body, headers);
  const write = JSON.stringify([method, path, body, headers]),
    key = unanswered.get(write) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
  try {
    const done = await signedIn(method, path, body, { ...headers, "idempotency-key": key });
    unanswered.clear(); // After another write, the same request is a new decision.
    return done;
  } catch (e) {
    if (!e.status || e.status >= 500) unanswered.set(write, key);
    if (!isRepeated(e)) throw e;
    unanswered.delete(write);
    throw Object.assign(e, { message: REPEATED, final: true });
  }
}

/**
 * Sends a POST that changes nothing.
 * @type {(path: string, body: any) => Promise<any>}
 */
export const inquire = (path, body) => signedIn("POST", path, body);

// Whoever is asked to sign in, and does, gets the answer they were after.
async function signedIn(method, path, body, headers) {
  for (let tries = 0; ; tries++) {
    const used = me;
    try {
      return await once(method, path, body, headers);
    } catch (e) {
      if (e.status !== 401 || tries > 2) throw e;
      if (me === used && !(await login(used.user ? "Your session has ended." : ""))) throw e;
    }
  }
}
// Of a path: what is empty is left out.
export const queryOf = (values) =>
  String(
    new URLSearchParams(Object.entries(values).filter(([, v]) => v !== "" && v !== undefined)),
  );
// Changes only the named parts of a user, role or service account, so concurrent changes are kept.
export const update = (path, change) => call("POST", `${path}?action=update`, change);
export const get = (path) => call("GET", path);

// The same, with null for what does not exist.
export const find = (path) => get(path).catch((e) => (e.status === 404 ? null : Promise.reject(e)));

const PEEK_MS = 10000;
// For reads in the background: null on any failure, and nobody is asked to sign in. A path that
// was forbidden is not tried again, so the audit log does not fill with refusals.
export const peek = (path) => probe(path).catch(() => (failedPeeks++, null));
/** Counts the calls of peek that failed temporarily, so that a view can read again. */
export let failedPeeks = 0;

/**
 * Like peek, but throws if the server fails or is overloaded. Health checks use it, so that a
 * failed read does not look like the absence of problems.
 * @param {string} path
 */
export async function probe(path) {
  if (forbidden.has(path) || ended === me) return null;
  try {
    return await once("GET", path, undefined, {}, AbortSignal.timeout(PEEK_MS));
  } catch (e) {
    if (e.status === 403) forbidden.add(path);
    if ((e.status < 500 && e.status !== 429) || e.code === "level") return null;
    throw e;
  }
}

/**
 * Checks whether the user must sign in, without opening the sign-in dialog.
 * @returns {Promise<boolean>}
 */
export const isSignedOut = async () =>
  ended === me ||
  once("GET", "/v1/me", undefined, {}, AbortSignal.timeout(PEEK_MS)).then(
    () => false,
    (e) => e.status === 401,
  );

// As it is: files, metrics.
export async function textFrom(path, signal) {
  const answer = await send("GET", path, undefined, {}, signal);
  if (!answer.ok) throw await refusal(answer);
  return answer.text();
}

/**
 * Fetches a document of configs. Resolves with null if it contains a secret, which the server marks
 * with no-store. The first request gets only headers, so that no secret is sent or audited as read.
 * @param {Record<string, string>} query
 * @returns {Promise<string | null>}
 */
export async function documentWithoutSecrets(query) {
  let answer;
  for (const headers of [{ "if-none-match": "*" }, {}]) {
    answer = await send("GET", `/v1/document?${queryOf(query)}`, undefined, headers);
    if (!answer.ok && answer.status !== 304) throw await refusal(answer);
    if (answer.headers.get("cache-control")?.includes("no-store")) return null;
  }
  return answer.text();
}

export const refresh = async () => remember(await get("/v1/me"));

// Whom an issuer has signed in is signed out there, too.
export async function logout() {
  const done = await once("POST", "/v1/logout", {});
  unanswered.clear(); // It may hold a secret.
  remember({ ...me, user: null, admin: false, roles: [] });
  if (done.issuer_logout_url) location.assign("/v1/logout/oidc");
}

// The issuer sends the browser back to the page's beginning: from there it goes on to where it was.
const WAS = "confman.was";
function leaveFor(url) {
  sessionStorage.setItem(WAS, location.hash);
  location.assign(url);
}
export function comeBack() {
  const hash = sessionStorage.getItem(WAS);
  sessionStorage.removeItem(WAS);
  if (hash && !location.hash) history.replaceState(null, "", hash);
}

// A token that somebody already has. Until the browser closes, it stands where a session would.
async function bring(token) {
  const found = await once("GET", "/v1/me", undefined, { authorization: `Bearer ${token}` }).catch(
    (e) => {
      throw e.status === 401 ? new Error("This token is not valid.") : e;
    },
  );
  if (/[^\w.~+/=-]/.test(token)) throw new Error("This is not a token.");
  await once("POST", "/v1/logout", {});
  const secure = location.protocol === "https:" ? "; Secure" : "";
  document.cookie = `confman_session=${token}; Path=/; SameSite=Strict${secure}`;
  return found;
}

// Asks once, however many requests wait for it. Resolves false when it was left.
export function login(why) {
  ended = me;
  asking = asking || ask(why).finally(() => (asking = ended = null));
  return asking;
}

const host = (url) => {
  try {
    return new URL(url).host;
  } catch {
    return url;
  }
};

async function ask(why) {
  const { methods } = await once("GET", "/v1/login");
  const name = h("input", { autocomplete: "username", autofocus: true, spellcheck: "false" });
  const password = h("input", { type: "password", autocomplete: "current-password" });
  const token = h("input", { type: "password", autocomplete: "off" });
  if (me.user) name.value = me.user;
  return Boolean(
    await dialog({
      title: "Sign in",
      disposable: true,
      body: [
        why ? h("p", { class: "hint" }, why) : null,
        methods
          .filter((m) => m.type === "oidc")
          .map((m) =>
            button(`Sign in at ${host(m.issuer)}`, () => leaveFor(m.url), { class: "primary" }),
          ),
        field("User", name),
        field("Password", password),
        h("details", {}, h("summary", {}, "Use a token instead"), field("Token", token)),
        h("a", { href: "manual.html?page=runbooks/README.md", target: "_blank" }, "Runbooks"),
      ],
      action: "Sign in",
      submit: async () => {
        if (token.value) {
          remember(await bring(token.value));
          return;
        }
        try {
          await enter(name.value, password.value);
        } catch (e) {
          throw e.status === 401 || e.status === 403
            ? new Error("The user or password is wrong.")
            : e;
        }
      },
    }),
  );
}

// Signs in as that user.
async function enter(user, password) {
  await once("POST", "/v1/login", { user, password, cookie: true });
  remember(await once("GET", "/v1/me"));
}

// From then on everybody is asked who they are. It takes a user root of the role root, who is made
// if there is none, with this password, and signed in.
export async function enableAuthentication(password) {
  const { roles } = await get("/v1/roles");
  const path = `/v1/users/${ROOT}`;
  if (!roles.some((r) => r.name === ROOT)) await once("POST", "/v3/auth/role/add", { name: ROOT });
  await once("POST", `${path}?action=update`, { create: true, add_roles: [ROOT] });
  await once("POST", `${path}?action=password`, { password });
  await once("POST", "/v3/auth/enable", {});
  await enter(ROOT, password);
}

// It takes the password once more.
export async function disableAuthentication(password) {
  const { token } = await once("POST", "/v1/login", { user: me.user, password });
  await once("POST", "/v3/auth/disable", {}, { authorization: `Bearer ${token}` });
  await refresh();
}

// Restarts the idle time of the session. Also notices new permissions, and a sign-in as another
// user in another tab.
export async function renew() {
  const before = me,
    now = await peek("/v1/me");
  const access = (x) => JSON.stringify([x.user, x.authentication, x.admin, x.roles]);
  if (now && me === before && access(now) !== access(me)) remember(now);
}
