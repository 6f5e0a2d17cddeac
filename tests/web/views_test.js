// Every view of the demo shop in both themes and on a phone: axe finds nothing, and nothing is
// wider than the screen. The pictures of docs/ui are chosen from these.
const { api, close, inspect, inspectEveryLook, open, openShop, row } = require("./browser.js");

const RETRY = "configs?environment=prod&prefix=checkout/&key=checkout/retry";
const retry = (page, timeout_ms) =>
  page.enter("Value", JSON.stringify({ attempts: 3, backoff: "double", timeout_ms }, null, 2));

// The address, a text that shows when it is complete, and what is done before.
const VIEWS = {
  projects: ["projects", "3 projects"],
  project: [
    "project?project=checkout&environment=prod",
    "3 of 3 up",
    (page) => page.see("limits/daily"),
  ],
  configs: ["configs?environment=prod", "40000"],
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
  flags: ["flags?environment=prod", "25%"],
  flag: [
    "flag?environment=prod&name=new-checkout",
    "Result: on, by step 2",
    async (page) => (
      await page.enter("User ID", "customer-7"),
      await page.enter("country", "DE"),
      page.enter("app_version", "4.3.0")
    ),
  ],
  search: ["search?find=pay", "payment/provider"],
  timeline: ["timeline", "20 → 5"],
  secrets: ["secrets?path=db/main", "refers to it"],
  vault: ["vault", "shop-read"],
  sinks: ["sinks", "redis://"],
  drafts: ["drafts", "It needs 1 approval", (page) => row(page, "Raise the daily").click()],
  services: ["services", "No free database connection"],
  service: ["services?service=payment", "Changed shortly before"],
  deliveries: ["deliveries", "is still 20"],
  keys: ["keys", "db-2"],
  rules: ["rules?kind=schema&key=checkout/retry", "existing values match"],
  quotas: ["quotas", "service:ci"],
  settings: ["settings", "data-dir"],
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
    await inspect(page, name + suffix);
  }
  await close(page);
};

module.exports = {
  views_on_a_phone: look("-phone", { viewport: { width: 390, height: 800 } }),
  views_dark: look("-dark", { colorScheme: "dark" }),
  views_light: look("", {}),

  async views_undo_on_a_phone() {
    const page = await openShop("root", "#/timeline", { viewport: { width: 390, height: 800 } });
    await row(page, "20 → 5").getByText("Undo…").click();
    await page.getByRole("dialog", { name: "payment/db/pool" }).waitFor();
    await close(page);
  },

  async views_of_a_rollout() {
    const off = { variants: { on: true, off: false }, defaultVariant: "off" };
    await api("PUT", "flags/fast-search", off);
    const { id } = await api("POST", "drafts", {
      title: "Turn on fast-search",
      changes: [{ kind: "flag", key: "fast-search", value: { ...off, defaultVariant: "on" } }],
    });
    const page = await open(`#/drafts?id=${id}`);
    await page.hit("Roll out…");
    await page.enter("Waves", "plan=staff, 5%, 25%");
    await page.hit("Start");
    await page.hit("See the rollout", "link");
    await inspectEveryLook(page, "rollout", "Running in wave");
    await page.hit("Roll back…");
    await page.hit("Roll back");
    await page.see("Rolled back in wave");
    await close(page);
  },
};
