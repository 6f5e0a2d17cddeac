// Services on the page: how they are, why one is out, maintenance.
const assert = require("node:assert");
const { accessible, api, close, open } = require("./browser.js");

module.exports = {
  async services_and_why_one_is_out() {
    const page = await open("#/services");
    await page.getByText("No services yet").waitFor();
    const register = (host) =>
      api("POST", "register", {
        service: "Web",
        host,
        port: 0,
        ttl_s: 3600,
        tags: ["v1"],
        zone: "a",
        metadata: { build: `<b>${host.at(-1)}</b>` },
      });
    const { instance_id } = await register("127.0.0.5");
    await register("127.0.0.6");
    await page.see("2 of 2 instances are up");
    await api("POST", "heartbeat", { instance_id, status: "critical", output: "disk is full" });
    await page.hit("Degraded Web", "link");
    await page.getByText("disk is full").first().waitFor();
    await page.getByRole("img", { name: /^2 states since/ }).waitFor(); // it passed before
    await accessible(page);
    const other = page.getByRole("listitem", { name: "127.0.0.6" });
    const details = await other.locator("dt, dd").allTextContents();
    const catalog = await fetch(`${process.env.PAGE_CONSUL}catalog/service/Web`),
      [{ Node }] = await catalog.json();
    assert.deepStrictEqual(details, ["Node", Node, "build", "<b>6</b>"]);
    await other.getByRole("button", { name: "Take out" }).click();
    await page.getByLabel("Reason").fill("new kernel");
    await page.getByRole("dialog").getByRole("button", { name: "Take out" }).click();
    await other.getByText("new kernel").first().waitFor();
    await page.getByRole("link", { name: "Down Web" }).first().waitFor();
    await other.getByRole("button", { name: "Put back" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Put back" }).click();
    await page.see("1 of 2 instances are up");
    await page.hit("Register");
    await page.enter("Service", "self");
    await page.enter("Host", "127.0.0.1");
    await page.hit("Register");
    await page.see("A port is a number");
    await page.enter("Port", new URL(page.url()).port);
    await page.hit("Register");
    await page.see("2 of 3 instances are up");
    await page.hit("Register");
    await page.enter("Service", "self");
    await page.enter("Host", "127.0.0.1");
    await page.enter("Port", new URL(page.url()).port);
    await page.hit("Register");
    await page.see("self has an instance at");
    await close(page);
  },

  async services_found_by_an_ipv6_address() {
    const instance = { service: "six", host: "::1", port: 9, ttl_s: 0 };
    const { instance_id } = await api("POST", "register", instance);
    const page = await open("#/services?find=[::1]:9");
    await page.hit("Up six", "link");
    await page.hit(/^Take out/);
    await page.see("Take [::1]:9 out?");
    await close(page);
    await api("POST", "deregister", { instance_id });
  },

  async services_through_a_cut() {
    const [here, ...others] = JSON.parse(process.env.PAGE_MEMBERS);
    const page = await open("#/services?service=apart", {}, here.url);
    try {
      process.kill(others[0].pid, "SIGSTOP");
      await page.see("may know instances that are not listed here");
      process.kill(others[1].pid, "SIGSTOP");
      await page.see("New registrations here are provisional");
      const answer = await fetch(`${here.url}/v1/register`, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ service: "apart", host: "127.0.0.1", port: 1, ttl_s: 3600 }),
      });
      assert.ok(answer.ok, await answer.text());
      await page.see("It is not committed yet.");
    } finally {
      for (const m of others) process.kill(m.pid, "SIGCONT");
    }
    await page.getByText("provisional").first().waitFor({ state: "hidden" });
    page.wrong = page.wrong.filter((x) => !x.includes("status of 503"));
    await close(page);
  },

  async services_mark_a_provisional_instance() {
    for (const host of ["127.0.0.7", "127.0.0.8"])
      await api("POST", "register", { service: "cut-off", host, port: 0, ttl_s: 3600 });
    const page = await open("#/services");
    await page.route("**/v1/services/cut-off:explain*", async (route) => {
      const json = await (await route.fetch()).json();
      json.find((x) => x.host === "127.0.0.7").provisional = true;
      await route.fulfill({ json });
    });
    await page.visit("#/services?service=cut-off");
    const mark = (name) => page.getByRole("listitem", { name }).getByText("provisional");
    await mark("127.0.0.7").waitFor();
    await page.see("It is not committed yet.");
    assert.strictEqual(await mark("127.0.0.8").count(), 0);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close(page);
  },
};
