// The side bar, and the bottom tab bar on phones.
import { h, button, count, icon } from "./dom.js";
import { countProblems, health, recheck, signedInUser } from "./health.js";
import { who } from "./http.js";
import { chip, cut, segments, update } from "./parts.js";
import { isInProject } from "./scope.js";
import { MANUAL, VIEWS } from "./views.js";

const THEME = "confman.theme";
const BADGE_MAX = 99; // a phone's tab bar has no room for more digits
const ON_PHONE = ["overview", "configs", "flags", "services"];
const MEMBER_ON_PHONE = ["projects", "overview", "configs", "flags"];

export const side = h("nav", { class: "side", "aria-label": "Views" });
export const tabbar = h("nav", { class: "tabbar", "aria-label": "Main views" });

/** @param {string} theme */
function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  localStorage.setItem(THEME, theme);
  recheck(); // redraws the charts in the new colours
}
setTheme(localStorage.getItem(THEME) || "system");

/**
 * The views whose optional feature is in use.
 * @type {Set<string>}
 */
const used = new Set();
let showsMore = false;

export const findUsedViews = () =>
  Promise.all(
    Object.entries(VIEWS).map(async ([name, v]) => {
      // After a failed read, the view stays where it is.
      const is = v.used && (v.may?.() ?? true) && (await v.used().catch(() => used.has(name)));
      if (is) used.add(name);
      else used.delete(name);
    }),
  );

/** @param {string} name */
function badge(name) {
  const found = health.problems.filter((p) => name === "overview" || p.view === name);
  const n = countProblems(found) || health.waiting[name];
  const text = n > BADGE_MAX ? `${BADGE_MAX}+` : count(n);
  return n > 0 && chip(text, found.length ? found[0].tone : "accent");
}

/** @param {string} current @param {{session: () => any, help: () => any}} actions */
export function drawNavigation(current, actions) {
  /** @type {(open: boolean) => void} */
  const unfold = (open) => (side.classList.toggle("open", open), drawNavigation(current, actions));
  /** @type {(name: string, more?: any) => HTMLElement} */
  const entry = (name, more) =>
    h(
      "a",
      {
        href: `#/${name}`,
        "aria-current": name === current && "page",
        onclick: () => side.classList.remove("open"),
      },
      icon(name),
      h("span", { class: "grow cut" }, VIEWS[name].title),
      badge(name),
      more,
    );
  /** @type {(name: string, label: string) => any} */
  const pictured = (name, label) => [icon(name), h("span", { class: "unseen" }, label)];
  const all = Object.entries(VIEWS).filter(([, v]) => !v.under);
  const shown = all.filter(
    ([name, v]) => (v.may?.() ?? true) && (!v.used || used.has(name) || badge(name)),
  );
  const others = all.filter((x) => !shown.includes(x));
  /** @type {(view: [string, import("./views.js").Entry]) => HTMLElement} */
  const lettered = ([name, v]) => entry(name, v.letter && h("kbd", {}, v.letter));
  const user = signedInUser();
  const session = user ? `${user}: sign out` : who().authentication ? "Sign in" : "No sign-in yet";
  update(
    side,
    h(
      "a",
      { class: "brand", href: "#/" },
      h("img", { src: "icon.svg", alt: "", width: 22, height: 22 }),
      "confman",
    ),
    shown.map(([name, v], i) => [
      v.group && v.group !== shown[i - 1][1].group && h("p", { class: "label" }, v.group),
      lettered([name, v]),
    ]),
    others.length > 0 &&
      button(
        [icon(showsMore ? "down" : "right"), "More views"],
        () => ((showsMore = !showsMore), drawNavigation(current, actions)),
        { class: "quiet", "aria-expanded": String(showsMore), "data-view": current },
      ),
    others.filter(([name]) => showsMore || name === current).map(lettered),
    h(
      "footer",
      {},
      segments(
        "Theme",
        [
          ["light", pictured("sun", "Light")],
          ["system", "System"],
          ["dark", pictured("theme", "Dark")],
        ],
        localStorage.getItem(THEME) || "",
        setTheme,
      ),
      h(
        "a",
        {
          href: `manual.html?page=${MANUAL[current]}`,
          target: "_blank",
          title: `The manual for ${VIEWS[current].title}, in a new tab`,
        },
        "Manual",
      ),
      h(
        "div",
        { class: "with" },
        button([icon("access"), cut(session)], actions.session, { class: "quiet grow" }),
        button(h("kbd", {}, "?"), actions.help, {
          class: "quiet",
          "aria-label": "Keyboard shortcuts",
        }),
      ),
    ),
  );
  const open = side.classList.contains("open");
  update(
    tabbar,
    (isInProject() ? MEMBER_ON_PHONE : ON_PHONE).map((name) => entry(name)),
    button(
      [icon("more"), "More", badge("drafts")],
      () => unfold(!side.classList.contains("open")),
      { "aria-expanded": String(open), "data-view": current },
    ),
  );
}
