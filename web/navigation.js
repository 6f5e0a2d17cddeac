// The side bar, and the bottom tab bar on phones.
import { h, button, count, icon } from "./dom.js";
import { countProblems, health, recheck, signedInUser } from "./health.js";
import { who } from "./http.js";
import { chip, cut, segments, update } from "./parts.js";
import { MANUAL, VIEWS } from "./views.js";

const THEME = "confman.theme";
const BADGE_MAX = 99; // a phone's tab bar has no room for more digits
const ON_PHONE = ["overview", "configs", "flags", "services"];

export const side = h("nav", { class: "side", "aria-label": "Views" });
export const tabbar = h("nav", { class: "tabbar", "aria-label": "Main views" });

/** @param {string} theme */
function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  localStorage.setItem(THEME, theme);
  recheck(); // redraws the charts in the new colours
}
setTheme(localStorage.getItem(THEME) || "system");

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
  const shown = Object.entries(VIEWS).filter(([, v]) => !v.under && (!v.may || v.may()));
  const user = signedInUser();
  const session = user ? `${user}: sign out` : who().authentication ? "Sign in" : "No sign-in yet";
  update(
    side,
    h(
      "a",
      { class: "brand", href: "#/overview" },
      h("img", { src: "icon.svg", alt: "", width: 22, height: 22 }),
      "confman",
    ),
    shown.map(([name, v], i) => [
      v.group && v.group !== shown[i - 1][1].group && h("p", { class: "label" }, v.group),
      entry(name, v.letter && h("kbd", {}, v.letter)),
    ]),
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
    ON_PHONE.map((name) => entry(name)),
    button(
      [icon("more"), "More", badge("drafts")],
      () => unfold(!side.classList.contains("open")),
      { "aria-expanded": String(open), "data-view": current },
    ),
  );
}
