// What an operator is told first: what is not well, and what to do about it.
const assert = require("node:assert");
const {
  accessible,
  api,
  close,
  inspectEveryLook,
  open,
  openShop,
  put,
  until,
} = require("./browser.js");

module.exports = {
  async first_visit() {
    const page = await open("");
    await page.see("Create a project");
    await inspectEveryLook(page, "first-visit", "Create a project");
    await page.hit("Hide");
    await page.getByText("Create a project").waitFor({ state: "hidden" });
    await put("first/config", "");
    await page.see("All is well");
    await page.getByRole("list", { name: "Advice" }).getByText("Authentication is off").waitFor();
    await until(
      page,
      () =>
        window.Chart.getChart(document.querySelector("canvas")).data.datasets[0].data.length > 1,
    );
    await page.hit("Details");
    await page.see("Peer address");
    await page.locator("dd", { hasText: /^\d+\.\d+\.\d+$/ }).first().waitFor(); // the release
    await accessible(page);
    await close(page);
  },

  async a_frozen_member_shows_on_every_overview() {
    const members = JSON.parse(process.env.PAGE_MEMBERS);
    for (const m of members)
      Object.assign(
        m,
        (await (await fetch(`${m.url}/v1/cluster`)).json()).members.find((x) => x.self),
      );
    // While the leader hangs, the page's other reads wait too.
    const frozen = members.find((m) => m.role === "leader");
    const pages = await Promise.all(
      members.filter((m) => m !== frozen).map((m) => open("", {}, m.url)),
    );
    const problem = (page) => page.locator(".problems").getByText(`${frozen.name} does not answer`);
    for (const page of pages) await page.see("Reads and writes work");
    process.kill(frozen.pid, "SIGSTOP");
    try {
      for (const page of pages) await problem(page).waitFor();
    } finally {
      process.kill(frozen.pid, "SIGCONT");
    }
    for (const page of pages) {
      await problem(page).waitFor({ state: "hidden" });
      page.wrong = page.wrong.filter((x) => !/status of 50[34]/.test(x));
      await close(page);
    }
  },

  async a_frozen_member_majority_leaves_no_member_in_sync() {
    const [survivor, ...frozen] = JSON.parse(process.env.PAGE_MEMBERS);
    const page = await open("", {}, survivor.url);
    const inSync = page.getByText("in sync", { exact: true });
    await inSync.first().waitFor();
    for (const m of frozen) process.kill(m.pid, "SIGSTOP");
    try {
      await page.see("up, no quorum");
      assert.equal(await inSync.count(), 0);
      await page.see("unknown without a quorum");
      const runbook = page.getByRole("link", { name: "Open the runbook" }).first();
      const manual = await page.context().newPage();
      await manual.goto(await runbook.evaluate((x) => x.href));
      await manual.getByRole("heading", { name: "The quorum is lost" }).waitFor();
      await manual.close();
    } finally {
      for (const m of frozen) process.kill(m.pid, "SIGCONT");
    }
    await page.see("Reads and writes work");
    await inSync.first().waitFor();
    page.wrong = page.wrong.filter((x) => !/status of 50[34]/.test(x));
    await close(page);
  },

  async a_chart_without_data_says_so() {
    const page = await open("#/configs");
    let writes = [null, 1];
    await page.route("**/metrics", (route) => route.fulfill({ status: 503, body: "" }));
    const figures = () => ({ until: "2100-01-01T00:00:00Z", step_ms: 10000, series: { writes } });
    await page.route("**/v1/figures", (route) => route.fulfill({ json: figures() }));
    await page.visit("#/overview");
    const note = page.locator(".chart", { hasText: "Writes/s" }).getByText("Not enough data yet");
    await page.see("Reads and writes work");
    await note.waitFor();
    await accessible(page);
    writes = [1, 2];
    await page.reload();
    await page.see("Reads and writes work");
    await note.waitFor({ state: "hidden" });
    await page.unrouteAll({ behavior: "ignoreErrors" });
    page.wrong = page.wrong.filter((x) => !x.includes("status of 503"));
    await close(page);
  },

  async how_old_it_is_that_a_server_shows() {
    const page = await open("#/configs");
    const old = page.locator(".old");
    const tell = (ms) => async (route) => {
      const response = await route.fetch();
      const headers = { ...response.headers(), "x-confman-age-ms": `${ms}` };
      await route.fulfill({ response, headers });
    };
    await page.waitForSelector("h1");
    assert.ok(await old.isHidden());
    await page.route("**/v1/**", tell(185000));
    await page.goto(`${page.url().split("#")[0]}#/flags`);
    await old.filter({ hasText: "may be 3 min old" }).waitFor();
    await accessible(page);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.goto(`${page.url().split("#")[0]}#/configs`);
    await old.waitFor({ state: "hidden" });
    await close(page);
  },

  async views_offer_a_sign_in_when_the_session_ends() {
    const page = await openShop("root", "#/overview");
    await page.see("Reads and writes work");
    await page.context().clearCookies();
    await page.hit("Sign in again");
    await page.signIn("root", "demo");
    await page.see("Reads and writes work");
    await close(page);
  },

  async an_overdue_backup_is_a_problem() {
    const page = await open("");
    await page.route("**/v1/doctor", async (route) => {
      const response = await route.fetch();
      const json = await response.json();
      const overdue = { title: "The backup is overdue", action: "Check --backup-dir." };
      json.findings.unshift({ check: "backups", severity: "warning", ...overdue });
      await route.fulfill({ response, json });
    });
    await page.see("The backup is overdue");
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.getByText("The backup is overdue").waitFor({ state: "hidden" });
    await close(page);
  },

  async a_problem_shows_while_other_reads_hang() {
    const page = await open("");
    await page.see("Reads and writes work.");
    await page.evaluate(() => void (AbortSignal.timeout = () => undefined)); // They never give up.
    await new Promise((hangs) => page.route(/\/v1\/rollouts\b/, () => hangs()));
    await api("PUT", "quotas/prefix/", { max_keys: 1 });
    try {
      await page.locator(".problems").getByText("The quota of all keys is full").waitFor();
      await page.see("Writes through this member fail.");
    } finally {
      await api("DELETE", "quotas/prefix/");
    }
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close(page);
  },

  async a_failed_check_is_a_problem() {
    const page = await open("");
    await page.route(/\/v1\/(rollouts|mesh)\b/, (route) =>
      route.fulfill({ status: 503, json: { detail: "overloaded" } }),
    );
    for (const view of ["Rollouts", "Mesh"])
      await page.see(`${view} could not be checked`);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await page.getByText("could not be checked").first().waitFor({ state: "hidden" });
    page.wrong = page.wrong.filter((x) => !x.includes("status of 503"));
    await close(page);
  },

  async a_test_copy_says_so_in_every_view() {
    const page = await open("");
    await page.route("**/v1/doctor", async (route) => {
      const response = await route.fetch();
      await route.fulfill({ response, json: { ...(await response.json()), copy: true } });
    });
    await page.see("This cluster is a test copy");
    await page.visit("#/flags");
    await page.see("This cluster is a test copy");
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close(page);
  },

  async what_is_not_well_is_told_with_where_to_look() {
    const now = await put("sick/limit", 1);
    const page = await open("");
    await page.getByText("All is well").waitFor();
    // a client that cannot use what was published
    await page.evaluate(
      (revision) =>
        new Promise((done) => {
          const say = (m) => window.line.send(JSON.stringify(m));
          window.line = new WebSocket(`ws://${location.host}/v1/subscribe`);
          window.line.onopen = () => {
            say({ type: "hello", client: "sick", instance: "pod-1" });
            say({ type: "subscribe", id: 1, prefix: "sick/" });
          };
          window.line.onmessage = ({ data }) => {
            if (JSON.parse(data).type !== "subscribed") return;
            say({ type: "ack", revision, error: "limit too low" });
            done();
          };
        }),
      now.revision,
    );
    await page.getByText("1 problem").waitFor();
    const wrong = page.getByRole("list", { name: "Problems" });
    await wrong.getByText("1 client could not apply a change").waitFor();
    await accessible(page);
    await wrong.getByRole("link", { name: "See clients" }).click();
    await page.getByText("limit too low").waitFor();
    await page.getByRole("button", { name: "Failed", pressed: true }).waitFor();
    const next = await put("sick/limit", 2);
    await page.hit(/^All/);
    await page.evaluate(
      (revision) => window.line.send(JSON.stringify({ type: "ack", revision })),
      next.revision,
    );
    await page.getByRole("cell", { name: "Up to date" }).waitFor();
    await page.goBack();
    await page.evaluate(() => window.line.close());
    await page.getByText("All is well").waitFor();
    await close(page);
  },
};
