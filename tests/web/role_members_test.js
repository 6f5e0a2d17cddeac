// What each role of a project is offered.
const assert = require("node:assert");
const { close } = require("./browser.js");
const { project, resolver } = require("./roles.js");

module.exports = {
  async role_members_see_what_an_application_gets() {
    const shop = await project("seen"),
      app = await shop.app("prod");
    await shop.publish({ key: "seen/workers", environment: "prod", value: 4711 });
    assert.strictEqual((await app("GET", "config/seen/workers?environment=prod")).value, 4711);
    await app("POST", "register", { service: "seen", host: "127.0.0.7", port: 80, ttl_s: 0 });
    assert.deepStrictEqual(await resolver().resolve4("seen.svc"), ["127.0.0.7"]);
    const page = await shop.open("viewer", "#/configs?project=seen");
    await page.see("4711");
    await close(page);
  },
};
