// The frame: opens the view that the address names, and handles Back, the session and the keyboard.
import { h, ago, clock, complain, dialog, leaveDialog, openDialogs } from "./dom.js";
import { health, onHealth, recheck, signedInUser, watchHealth } from "./health.js";
import {
  comeBack,
  login,
  logout,
  onAge,
  onSession,
  refresh,
  renew,
  selectProject,
  who,
} from "./http.js";
import { drawNavigation, findUsedViews, side, tabbar } from "./navigation.js";
import { empty, facts, phone } from "./parts.js";
import { enterProject } from "./project.js";
import { startAddress } from "./projects.js";
import { reconnect } from "./stream.js";
import { agreesToDiscardAll, discardAllUnsaved } from "./unsaved.js";
import { View } from "./view.js";
import { VIEWS } from "./views.js";

const OLD_MS = 5000;
const USED_MS = 60000;
const RENEW_MS = 30000,
  IDLE_MS = 3600e3; // a session is renewed until an hour after the last key or click
const DIGITS = "access overview configs flags secrets drafts deliveries rules quotas audit";

const main = h("main", { id: "main", tabindex: "0" });
const old = h("p", { class: "old banner warn", role: "status", hidden: true });
const copy = h(
  "p",
  { class: "copy-notice banner warn", role: "status", hidden: true },
  "This cluster is a test copy. It contacts no other system.",
);
const skip = (e) => (e.preventDefault(), main.focus());
document.body.prepend(
  h("a", { class: "skip-link", href: "#main", onclick: skip }, "Skip to the content"),
  side,
  main,
  tabbar,
);

let view = null;
const projectOf = (name, parameters) => (VIEWS[name].narrows && parameters.get("project")) || "";
function navigation() {
  if (!view) return;
  const current = projectOf(view.name, view.parameters) ? "projects" : VIEWS[view.name].under;
  drawNavigation(current || view.name, { session, help });
}
const findUsed = () => findUsedViews().then(navigation);

async function open(opened) {
  selectProject(null);
  if (projectOf(opened.name, opened.parameters) && !(await enterProject(opened))) return;
  await VIEWS[opened.name].open(opened);
}

function show(anew = false) {
  const [, asked, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)/);
  const name = Object.hasOwn(VIEWS, asked) ? asked : "overview";
  if (!history.state) history.replaceState({ first: !view }, "");
  const stays =
    view?.name === name && view.get("project") === projectOf(name, new URLSearchParams(query));
  if (!anew && stays && view.watchers.length && !VIEWS[name].under) return view.moved(query);
  if (view && VIEWS[view.name].used) findUsed(); // the user may have set up the feature
  view?.close();
  view = new View(name, main, query);
  document.title = `${VIEWS[name].title} · confman`;
  main.append(old, copy);
  navigation();
  const opened = view;
  open(view).catch((e) => opened.closed || complain(e));
}

// An address without a view leads to the user's projects, if there are any.
async function route(anew = false) {
  const isStart = () => /^#?\/?$/.test(location.hash);
  const start = isStart() && (await startAddress());
  if (start && isStart()) history.replaceState(history.state, "", start);
  show(anew);
}

// Back closes the top dialog and stays in the view. Only entries that were visited have a state;
// a new address closes all dialogs.
async function navigated(e) {
  const open = openDialogs(),
    { hash } = location;
  if (e.state && open.length) {
    history.pushState({ first: false }, "", view.address());
    return leaveDialog(open.at(-1));
  }
  // A dialog that is being submitted may itself lead on to its result.
  if (open.some((x) => x.dataset.work) && !open.at(-1).querySelector("[aria-busy=true]")) {
    history.replaceState({ first: false }, "", view.address());
    if (await leaveDialog(...open)) location.hash = hash;
    return;
  }
  for (const x of open) x.close();
  route();
}
// From the first entry Back would leave the page.
addEventListener(
  "dialogopen",
  () => history.state?.first && history.pushState({ first: false }, ""),
);

async function signOut() {
  if (!(await agreesToDiscardAll())) return;
  await logout();
  discardAllUnsaved();
  sessionStorage.clear(); // holds the context that was typed to try a flag
  await refresh();
}

async function session() {
  if (signedInUser()) await signOut().catch(complain);
  else if (who().authentication) await login("");
  else location.hash = "#/access";
}
onSession((now, before) => {
  navigation();
  recheck();
  findUsed();
  if (now.user === before.user || !view) return;
  reconnect();
  route(true);
});

let usedAt = Date.now();
for (const name of ["keydown", "pointerdown"]) addEventListener(name, () => (usedAt = Date.now()));
setInterval(() => who().user && Date.now() - usedAt < IDLE_MS && renew(), RENEW_MS);
addEventListener("focus", () => who().user && renew());

// A member that is cut off keeps answering from what it has.
let answeredAt = Date.now();
function warnOld(text) {
  old.hidden = !text;
  if (old.textContent !== text) old.textContent = text;
}
onAge((ms) => {
  answeredAt = Date.now();
  const age = ago(new Date(answeredAt - ms).toISOString());
  warnOld(
    ms < OLD_MS
      ? ""
      : `This member is cut off from its cluster or a region. What it shows may be ${age} old.`,
  );
});
onHealth(() => {
  navigation();
  if (health.report) copy.hidden = !health.report.copy;
  if (!health.cluster && Date.now() - answeredAt > OLD_MS)
    warnOld(`Not connected. What you see is from ${clock(answeredAt, true)}.`);
});

const HELP = [
  ["g, then a letter", "Go to a view; the side bar shows the letters"],
  ["Ctrl+K", "Search configs, flags, secrets and services"],
  ["/", "Search in this view"],
  ["n", "New project, config, flag, secret, schema or quota"],
  ["j k or ↓ ↑", "Next and previous row"],
  ["h l or ← →", "Previous and next environment"],
  ["Shift+↓ ↑ or Shift+click", "Select a range of rows"],
  ["Enter", "Open the row"],
  ["Space", "Toggle the switch"],
  ["Ctrl+S", "Review the change"],
  ["Ctrl+Enter", "Publish or propose in a review; elsewhere, try it"],
  ["Esc", "Close"],
];
function help() {
  dialog({
    title: "Keyboard shortcuts",
    cancel: "Close",
    body: facts(HELP.map(([key, text]) => [h("kbd", {}, key), text])),
  });
}

function afterG(e) {
  if (!side.classList.contains("letters")) return;
  side.classList.remove("letters");
  const name = Object.keys(VIEWS).find((x) => VIEWS[x].letter === e.key);
  if (!name) return;
  e.preventDefault();
  location.hash = `#/${name}`;
}
function searchEverything() {
  if (view.name === "search") view.keys["/"]();
  else location.hash = "#/search";
}
function shortcut(e) {
  if ((e.ctrlKey || e.metaKey) && e.key === "k") return searchEverything;
  if (e.ctrlKey || e.metaKey) return view.keys[`Ctrl+${e.key}`];
  if (e.target.matches("input, textarea, select, [contenteditable]") && e.key !== "Escape")
    return null;
  if (e.key === "g") return () => side.classList.add("letters");
  if (/^\d$/.test(e.key)) return () => (location.hash = `#/${DIGITS.split(" ")[e.key]}`);
  return e.key === "?" ? help : view.keys[e.key];
}
addEventListener("keydown", afterG, true);
addEventListener("pointerdown", () => side.classList.remove("letters"));
addEventListener("keydown", (e) => {
  if (!view || e.altKey || e.defaultPrevented || document.querySelector("dialog[open]")) return;
  const act = shortcut(e);
  if (act) (e.preventDefault(), act());
});

async function start() {
  comeBack();
  const failed = await refresh().catch((e) => e);
  await route();
  if (failed) complain(failed);
  addEventListener("popstate", navigated);
  phone.addEventListener("change", () => show(true));
  addEventListener("viewstale", () => show(true));
  setInterval(() => document.hidden || findUsed(), USED_MS);
  watchHealth(VIEWS);
}

// Without JSON.rawJSON, long numbers would be published with other digits than were shown.
if (JSON.rawJSON) start();
else
  main.append(
    empty(
      "This browser is too old",
      "The web UI needs Chrome or Edge 123, Firefox 135, Safari 18.4, or newer.",
    ),
  );
