// What the tests of the page are made of: a browser, pages that nothing may go wrong on, what is
// asked of the server beside them.
const { chromium } = require("playwright-core");
const assert = require("node:assert");
const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { isDeepStrictEqual } = require("node:util");

const BASE = process.env.PAGE;
const PICTURES = process.env.PICTURES;
const KEYBOARD = process.env.KEYBOARD;
const AXE = fs.readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
const WAIT_MS = Number(process.env.WAIT_MS || 60000);

let browser;
let opened = []; // by the test that runs

// Moves the focus there by keys alone: Tab, and in a grid the arrows.
async function tabTo(page, target) {
  for (let presses = 0; presses < 200; presses++) {
    const key = await target.evaluate((node) => {
      const grid = node.closest(".grid"),
        focused = document.activeElement;
      if (focused !== (grid || node))
        return focused.compareDocumentPosition(node) & Node.DOCUMENT_POSITION_PRECEDING
          ? "Shift+Tab"
          : "Tab";
      if (!grid || node.matches(".cursor")) return "";
      return node.parentNode.querySelector(".cursor") ? "ArrowRight" : "ArrowDown";
    });
    if (!key) return;
    await page.keyboard.press(key);
  }
  assert.fail(`the keyboard does not reach ${target}`);
}

// What a user does, in the top dialog if one is open. Each counts as one step.
function addActions(page) {
  const top = page.locator("body, dialog[open]").last();
  const labelled = (name) =>
    top
      .getByLabel(name, { exact: true })
      .and(page.locator(":is(input, textarea, select, [role=textbox])"))
      .last();
  const actions = {
    hit: (name, role = "button") =>
      actions.pick(
        top.getByRole(role, { name, exact: true }).last(),
        role === "checkbox" ? " " : "Enter",
      ),
    pick: async (locator, key = "Enter") =>
      KEYBOARD ? (await tabTo(page, locator), page.keys(key)) : locator.click(),
    choose: async (name, label) =>
      KEYBOARD
        ? (await tabTo(page, labelled(name)), page.keys(...label))
        : labelled(name).selectOption({ label }),
    async enter(name, text) {
      const box = labelled(name);
      if (KEYBOARD) await tabTo(page, box);
      if (!(await box.getAttribute("contenteditable"))) return box.fill(text);
      await box.press("Control+a");
      await box.evaluate((node, pasted) => {
        const clipboardData = new DataTransfer();
        clipboardData.setData("text/plain", pasted);
        node.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
      }, text);
    },
  };
  page.steps = 0;
  for (const [name, act] of Object.entries(actions))
    page[name] = (...all) => (page.steps++, act(...all));
  page.field = labelled;
  page.see = (text) => page.getByText(text).filter({ visible: true }).first().waitFor();
  page.menu = async (name, entry) => (
    await page.pick(page.locator("summary", { hasText: name })),
    entry && page.hit(entry)
  );
  page.confirm = async (verb) => (await page.see("It passes all checks."), page.hit(verb));
  page.publish = async () => (await page.hit(/^Review/), page.confirm("Publish"));
  page.keys = async (...all) => {
    for (const key of all) await page.keyboard.press(key);
  };
  // A filled dialog is cancelled first, because the page would ask before it drops one.
  page.visit = (hash) =>
    page.evaluate((to) => {
      for (const x of document.querySelectorAll("dialog[data-work]")) x.close();
      location.hash = to;
    }, hash);
  page.signIn = async (user, password) => {
    await page.getByRole("dialog", { name: "Sign in" }).waitFor();
    await page.enter("User", user);
    await page.enter("Password", password);
    await page.hit("Sign in");
  };
}

// A page that no error, refused script or foreign request may come from.
async function open(hash, { cookie, ...options } = {}, base = BASE) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  if (cookie) await context.addCookies([cookie]);
  const page = await context.newPage();
  page.setDefaultTimeout(WAIT_MS);
  page.wrong = [];
  addActions(page);
  opened.push(page);
  page.on("pageerror", (e) => page.wrong.push(e.stack || e.message));
  page.on("console", (m) => {
    if (m.type() === "error" && !/status of (400|401|403|404|409|410|412|422)/.test(m.text()))
      page.wrong.push(m.text());
  });
  page.on("request", (r) => r.url().startsWith(base) || page.wrong.push(`asked ${r.url()}`));
  await page.goto(`${base}/ui/${hash}`);
  return page;
}
async function close(page) {
  await page.context().close();
  assert.deepStrictEqual(page.wrong, []);
}

// page.waitForFunction would be a script of its own, which the page's policy refuses.
async function until(page, condition, argument) {
  const end = Date.now() + WAIT_MS;
  while (!(await page.evaluate(condition, argument))) {
    assert.ok(Date.now() < end, `not seen in time: ${condition}`);
    await new Promise((done) => setTimeout(done, 50));
  }
}

// Waits until read() returns the expected value, for a view that is drawn after a request.
async function becomes(read, expected) {
  const end = Date.now() + WAIT_MS;
  while (!isDeepStrictEqual(await read(), expected)) {
    if (Date.now() > end) return assert.deepStrictEqual(await read(), expected);
    await new Promise((done) => setTimeout(done, 50));
  }
}

// The demo shop, as one of its users.
async function openShop(user, hash = "", options = {}) {
  const page = await open(hash, options, process.env.PAGE_SHOP);
  await page.signIn(user, "demo");
  await page.getByRole("heading", { level: 1 }).waitFor();
  page.api = (path) => page.evaluate(async (x) => (await fetch(`/v1/${x}`)).json(), path);
  page.steps = 0;
  return page;
}

const send = (method, path, body) =>
  fetch(`${BASE}/v1/${path}`, {
    method,
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  });
async function api(method, path, body) {
  const answer = await send(method, path, body),
    text = await answer.text();
  assert.ok(answer.ok, `${path}: ${text}`);
  return text && JSON.parse(text);
}
const put = (key, value, type, environment = "default") =>
  api("PUT", `config/${key}?environment=${environment}`, { value, type });
const read = async (key) => (await fetch(`${BASE}/v1/config/${key}`)).json();

async function picture(page, name) {
  await page.evaluate(() => document.querySelector(".notes")?.replaceChildren());
  if (!PICTURES) return;
  fs.writeFileSync(
    path.join(PICTURES, `${name}.png`),
    execFileSync("pngquant", ["--nofs", "--strip", "64", "-"], { input: await page.screenshot() }),
  );
}

// No finding of axe, of any weight. It comes in by the debugger's door, past the page's policy.
async function accessible(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(AXE);
  const found = await page.evaluate(() => axe.run(document, { resultTypes: ["violations"] }));
  const bad = found.violations.map(
    (v) => `${v.id}: ${v.nodes.map((n) => `${n.target} ${n.failureSummary}`).join("; ")}`,
  );
  assert.deepStrictEqual(bad, []);
}

// axe finds nothing, and nothing is wider than its place. Takes the picture of that name.
async function inspect(page, name) {
  await page.locator("main").evaluate((x) => x.scrollTo(0, 0));
  await page.mouse.move(0, 0);
  await picture(page, name);
  await accessible(page);
  const wide = await page
    .locator("main, .stack, .grid")
    .evaluateAll((all) =>
      all.filter((x) => x.scrollWidth > x.clientWidth + 1).map((x) => x.className),
    );
  assert.deepStrictEqual(wide, [], name);
}

// The same in both themes and on a phone. The view is complete when it shows the text.
async function inspectEveryLook(page, name, text) {
  for (const [suffix, width, colorScheme] of [
    ["-phone", 390, "light"],
    ["-dark", 1280, "dark"],
    ["", 1280, "light"],
  ]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.evaluate(() => new Promise(requestAnimationFrame));
    await page.see(text);
    await inspect(page, name + suffix);
  }
}

const rows = (page) => page.locator(".list .row");
const cell = (page, key, column) => row(page, key).getByRole("gridcell").nth(column);
const row = (page, key) => rows(page).filter({ hasText: key });

async function start() {
  browser = await chromium.launch({
    // The full browser builds a window for every context, which slows down every test.
    executablePath: process.env.CHROMIUM || "/usr/bin/chromium-headless-shell",
    env: { ...process.env, FONTCONFIG_FILE: path.join(__dirname, "fonts.conf") },
    args: [
      "--disable-lcd-text",
      "--font-render-hinting=none",
      "--no-sandbox",
      "--disable-gpu",
      "--disable-quic",
      "--no-first-run",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
    ],
  });
}
const stop = () => browser.close();
// Gives the pages that were opened since it was asked last.
const openedSince = () => opened.splice(0);

module.exports = {
  BASE,
  PICTURES,
  accessible,
  api,
  becomes,
  cell,
  inspect,
  inspectEveryLook,
  openShop,
  send,
  tabTo,
  close,
  open,
  openedSince,
  picture,
  put,
  read,
  row,
  rows,
  start,
  stop,
  until,
};
