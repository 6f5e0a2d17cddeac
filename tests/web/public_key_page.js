// A shop's page on another origin shows a flag through both clients. public_page_test.py runs this.
const { chromium } = require("playwright-core");
const assert = require("node:assert");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");

const { url, tokens } = JSON.parse(process.env.SERVER ?? "");
/** @type {Record<string, string>} */
const SCRIPTS = {
  "@openfeature/core": "dist/esm/index.js",
  "@openfeature/web-sdk": "dist/esm/index.js",
  "@openfeature/ofrep-core": "index.esm.js",
  "@openfeature/ofrep-web-provider": "index.esm.js",
  "unleash-proxy-client": "build/main.min.js",
};
const imports = Object.fromEntries(Object.keys(SCRIPTS).map((name) => [name, `/${name}`]));
const PAGE = `<!doctype html>
<script type="importmap">${JSON.stringify({ imports })}</script>
<script src="/unleash-proxy-client"></script>
<p id="ofrep"></p><p id="toggle"></p>
<script type="module">
  import { OpenFeature, ProviderEvents } from "@openfeature/web-sdk";
  import { OFREPWebProvider } from "@openfeature/ofrep-web-provider";
  const key = location.hash.slice(1);
  const show = (id, text) => {
    const node = document.getElementById(id);
    if (node.textContent !== String(text)) node.dataset.at = Date.now();
    node.textContent = text;
  };

  const flags = OpenFeature.getClient();
  const draw = () => show("ofrep", flags.getBooleanValue("shop.cart", false));
  flags.addHandler(ProviderEvents.ConfigurationChanged, draw);
  const headers = [["Authorization", "Bearer " + key]];
  OpenFeature.setProviderAndWait(new OFREPWebProvider({ baseUrl: "${url}", headers }), {
    targetingKey: "ann",
  }).then(draw, () => show("ofrep", "refused"));

  const toggles = (window.toggles = new unleash.UnleashClient({
    url: "${url}/api/frontend", clientKey: key, appName: "shop", refreshInterval: 1,
    context: { userId: "ann" },
  }));
  toggles.on("update", () => show("toggle", toggles.isEnabled("cart")));
  toggles.on("error", () => show("toggle", "refused"));
  toggles.start();
</script>`;

/** @type {(who: string, path: string, body: object) => Promise<any>} */
async function post(who, path, body) {
  const headers = { authorization: `Bearer ${tokens[who]}`, "content-type": "application/json" };
  const response = await fetch(url + path, { method: "POST", headers, body: JSON.stringify(body) });
  assert.ok(response.ok, `${path}: ${response.status}`);
  return response.json();
}

/** @type {(fields: object) => Promise<any>} */
const change = (fields) =>
  post("developer", "/v1/txn?environment=dev", {
    changes: [{ kind: "flag", key: "shop.cart", ...fields }],
  });

/**
 * Waits until both clients show the text, and returns the times at which they began to.
 * @type {(page: import("playwright-core").Page, text: string) => Promise<number[]>}
 */
const shown = (page, text) =>
  Promise.all(
    ["ofrep", "toggle"].map(async (id) =>
      Number(await page.locator(`#${id}:text-is("${text}")`).getAttribute("data-at")),
    ),
  );

/** @param {import("playwright-core").Browser} browser @param {number} port */
async function visit(browser, port) {
  const site = `http://localhost:${port}`;
  const fields = { role: "public", environment: "dev", origins: [site] };
  const { key } = await post("owner", "/v1/projects/shop/keys", fields);
  await change({ op: "update", users: ["ann"], public: true });
  const page = await browser.newPage();
  page.on("pageerror", (error) => assert.fail(error));
  await page.goto(`${site}/#${key}`);
  await shown(page, "true");
  for (const op of ["switch_off", "switch_on", "switch_off"]) {
    const began = Date.now();
    await change({ op });
    const [ofrep, toggle] = await shown(page, String(op === "switch_on"));
    console.log(`${op}: OFREP after ${ofrep - began} ms, Unleash after ${toggle - began} ms`);
  }
  const counts = page.waitForResponse(`${url}/api/frontend/client/metrics`);
  await page.evaluate("toggles.sendMetrics()");
  assert.strictEqual((await counts).status(), 200);

  for (const address of [`http://127.0.0.1:${port}/#${key}`, `${site}/#${tokens.dev}`]) {
    const other = await browser.newPage();
    await other.goto(address);
    await shown(other, "refused");
  }
}

async function main() {
  const site = http.createServer((request, response) => {
    const name = request.url?.slice(1) ?? "";
    const isScript = Object.hasOwn(SCRIPTS, name);
    response.setHeader("content-type", isScript ? "text/javascript" : "text/html");
    response.end(isScript ? fs.readFileSync(`node_modules/${name}/${SCRIPTS[name]}`) : PAGE);
  });
  await once(site.listen(0, "127.0.0.1"), "listening");
  const browser = await chromium.launch({
    executablePath: process.env.CHROMIUM || "/usr/bin/chromium-headless-shell",
    args: ["--no-sandbox", "--disable-gpu"],
  });
  try {
    await visit(browser, /** @type {import("node:net").AddressInfo} */ (site.address()).port);
  } finally {
    await browser.close();
    site.close();
  }
}

main();
