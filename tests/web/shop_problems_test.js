// The overview's limits and problems, as root and a project's developer see them.
const assert = require("node:assert");
const { accessible, close, openShop } = require("./browser.js");

module.exports = {
  async views_overview_has_limits_and_services_for_root_and_a_developer() {
    const root = await openShop("root", "#/overview");
    const asRoot = (method, path, body) =>
      root.evaluate(
        async ([m, p, b]) => {
          const { call } = await import("./http.js");
          return call(m, `/v1/${p}`, b);
        },
        [method, path, body],
      );
    const limits = (page) => page.getByRole("region", { name: "Limits" });
    await limits(root).getByText("store", { exact: true }).waitFor();
    await root.hit("Show all");
    await limits(root).getByText("projects", { exact: true }).waitFor();

    // The demo's own developer may also read outside the project.
    await asRoot("PUT", "users/dora", { roles: [] });
    await asRoot("POST", "users/dora?action=password", { password: "demo" });
    await asRoot("POST", "projects/checkout/members", { user: "dora", role: "developer" });
    await asRoot("PUT", "config/hidden/x", { value: 1 });
    const prefixes = ["checkout%2F", "hidden%2F"];
    for (const x of prefixes) await asRoot("PUT", `quotas/prefix/${x}`, { max_keys: 1 });
    const service = { service: "hidden", ns: "hidden", port: 1, ttl_s: 0 };
    const { instance_id } = await asRoot("POST", "register", service);
    try {
      await asRoot("PUT", "maintenance", { instance_id });
      await root.see("The service hidden in hidden has no instance in service");
      await root.see("The quota of hidden/ is full");
      await accessible(root);
      const developer = await openShop("dora", "#/overview");
      await developer.see("The quota of checkout/ is full");
      await developer.see("Reads and writes work, except where a quota is full.");
      await limits(developer).getByText("quota of checkout/").waitFor();
      assert.doesNotMatch(await developer.locator("main").innerText(), /hidden/);
      await close(developer);
    } finally {
      for (const x of prefixes) await asRoot("DELETE", `quotas/prefix/${x}`);
      await asRoot("POST", "deregister", { instance_id });
      await asRoot("DELETE", "config/hidden/x");
      await asRoot("DELETE", "users/dora");
    }
    await close(root);
  },

  async views_overview_blames_only_a_change_that_reaches_the_service() {
    const page = await openShop("root", "#/configs");
    const send = (...words) =>
      page.evaluate(async (x) => (await import("./http.js")).call(...x), words);
    const changes = [
      ["hidden", "prod"],
      ["inherited", "default"],
      ["hidden", "default"],
      ["elsewhere", "dev"],
    ].map(([name, environment]) => `/v1/config/kiln/${name}?environment=${environment}`);
    await send("PUT", "/v1/projects/kiln", { review: [] });
    for (const path of changes) await send("PUT", path, { value: 1 });
    const one = await send("POST", "/v1/register", { service: "kiln", port: 1, ttl_s: 3600 });
    const { instance_id } = one;
    try {
      await send("POST", "/v1/heartbeat", { instance_id, status: "critical", output: "Cold" });
      await page.visit("#/overview");
      const card = page.locator(".problems li", { hasText: "The service kiln in prod is down" });
      await card.getByText("after kiln/inherited changed in default").waitFor();
      const out = await page.getByRole("button", { name: "root: sign out" }).boundingBox();
      assert.ok(out.y + out.height <= page.viewportSize().height, "the footer is in view");
      await card.getByRole("link", { name: "See instances" }).click();
      await page.see("kiln/inherited");
      await page.see("Changed shortly before");
      assert.doesNotMatch(await page.locator("body").innerText(), /elsewhere/);
      await page.visit("#/timeline?project=kiln");
      await page.see("Timeline of kiln");
      await page.see("kiln/elsewhere");
      assert.doesNotMatch(await page.locator("main").innerText(), /payment/);
    } finally {
      await send("POST", "/v1/deregister", { instance_id });
      for (const path of changes) await send("DELETE", path);
      await send("DELETE", "/v1/projects/kiln");
    }
    await close(page);
  },
};
