// What the overview and the services say, compared with DNS.
const assert = require("node:assert");
const http = require("node:http");
const { becomes, close, inspectEveryLook } = require("./browser.js");
const { project, resolver, root } = require("./roles.js");

module.exports = {
  async role_truth_an_instance_shows_its_cause_and_can_be_removed() {
    const [mine, other] = [await project("truth"), await project("truth-other")];
    const [app, theirs] = [await mine.app("prod"), await other.app("prod")];
    const server = http.createServer((_, answer) => answer.writeHead(503).end()).unref();
    await new Promise((done) => server.listen(0, "127.0.0.1", done));
    const url = `http://127.0.0.1:${server.address().port}/${"a/long/path/".repeat(15)}`;
    const checks = [{ http: url, interval_s: 1 }];
    const sick = await root("POST", "register", { service: "truth", ns: "dev", port: 1, checks });
    const down = await theirs("POST", "register", { service: other.name, port: 1, ttl_s: 3600 });
    await theirs("POST", "heartbeat", { instance_id: down.instance_id, status: "critical" });
    await app("POST", "register", { service: "truth", host: "127.0.0.7", port: 80, ttl_s: 0 });
    const addresses = () =>
      resolver()
        .resolve4("truth.svc")
        .catch(() => []);
    await becomes(addresses, ["127.0.0.7"]);

    const page = await mine.open("owner", "#/overview");
    await page.see("The service truth in dev is down");
    assert.doesNotMatch(await page.locator(".problems").innerText(), /truth-other/);
    await page.visit("#/services?project=truth");
    await page.getByRole("gridcell", { name: /^503/ }).waitFor();
    await inspectEveryLook(page, "services-problem", "1 of 2 instances are up");
    await page.visit("#/services?project=truth&service=truth");
    await inspectEveryLook(page, "services-instance", "Remove…");
    await page.hit("Remove…");
    await page.hit("Remove");
    await becomes(addresses, []);
    for (const { instance_id } of [sick, down]) await root("POST", "deregister", { instance_id });
    server.close();

    // Nothing draws this age again.
    await page.evaluate(async () => {
      const { since } = await import("./dom.js");
      document.body.append(since(new Date(Date.now() - 3599e3).toISOString(), "old"));
    });
    await page.see("1 h old");
    await close(page);
  },
};
