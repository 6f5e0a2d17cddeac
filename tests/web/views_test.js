// Every view of the demo shop in both themes and on a phone: axe finds nothing, and nothing is
// wider than the screen. These are the pictures of docs/ui.
const assert = require("node:assert");
const { accessible, close, openShop, picture, row } = require("./browser.js");

const RETRY = "configs?environment=prod&prefix=checkout/&key=checkout/retry";
const retry = (page, timeout_ms) =>
  page.enter("Value", JSON.stringify({ attempts: 3, backoff: "double", timeout_ms }, null, 2));

// The address, a text that shows when it is complete, and what is done before.
const VIEWS = {
  configs: ["configs", "40000"],
  history: [
    "configs?environment=prod&key=payment/db/pool&tab=history",
    "Compared with",
    (page) => page.menu("20 → 5"),
  ],
  editor: [RETRY, "must be at most 10000", (page) => retry(page, 40000)],
  review: [
    RETRY,
    "clients will get it",
    async (page) => (await retry(page, 4000), page.hit("Review")),
  ],
  flags: ["flags", "25%"],
  flag: [
    "flag?environment=prod&name=new-checkout",
    "Gets on, by step 2",
    async (page) => (
      await page.enter("User ID", "customer-7"),
      await page.enter("country", "DE"),
      page.enter("app_version", "4.3.0")
    ),
  ],
  timeline: ["timeline", "20 → 5"],
  secrets: ["secrets?path=db/main", "Version 1"],
  drafts: ["drafts", "It needs 1 approval", (page) => row(page, "Raise the daily").click()],
  services: ["services", "No free database connection"],
  service: ["services?service=payment", "Changed shortly before"],
  deliveries: ["deliveries", "is still 20"],
  keys: ["keys", "db-2"],
  rules: ["rules?kind=schema&key=checkout/retry", "existing values match"],
  quotas: ["quotas", "service:ci"],
  audit: ["audit?user=reviewer", "mail/batch_size"],
  access: ["access", "expires in"],
  overview: ["overview", "mail/batch_size"],
};

const look = (suffix, options) => async () => {
  const page = await openShop("root", "", { locale: "en-GB", ...options });
  for (const [name, [hash, text, prepare]] of Object.entries(VIEWS)) {
    await page.visit(`#/${hash}`);
    if (prepare) await prepare(page);
    await page.see(text);
    await page.locator("main").evaluate((x) => x.scrollTo(0, 0));
    await page.mouse.move(0, 0);
    await accessible(page);
    await picture(page, name + suffix);
    const wide = await page
      .locator("main, .stack, .grid")
      .evaluateAll((all) =>
        all.filter((x) => x.scrollWidth > x.clientWidth + 1).map((x) => x.className),
      );
    assert.deepStrictEqual(wide, [], name);
  }
  await close(page);
};

module.exports = {
  views_on_a_phone: look("-phone", { viewport: { width: 390, height: 800 } }),
  views_dark: look("-dark", { colorScheme: "dark" }),
  views_light: look("", {}),
};
