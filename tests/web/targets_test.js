// Reads and writes go to the environment, namespace or version that the user has chosen.
const assert = require("node:assert");
const { api, becomes, close, open, openShop, put, read } = require("./browser.js");

module.exports = {
  async target_of_a_link_to_an_unlisted_environment() {
    await put("target/limit", 1);
    const page = await open("#/configs?key=target/limit");
    await page.see("in default, version 1");
    await page.visit("#/configs?key=target/limit&environment=unlisted");
    await page.see("in unlisted, not set");
    await page.enter("Value", "2");
    await page.hit("Review");
    await page.see("There is no environment unlisted. Correct the name, or add it under");
    await page.hit("Cancel");
    await page.menu("More", "Manage environments…");
    await page.enter("New environment", "unlisted");
    await page.choose("Inherits from", "Nothing");
    await page.hit("Add");
    await page.see("unlisted is added.");
    await page.publish();
    await page.see("in unlisted, version 1");
    assert.strictEqual((await read("target/limit")).value, 1);
    await page.visit("#/flag?name=target&environment=other");
    await page.see("target is not in other");
    await close(page);
    await api("DELETE", "config/target/limit?environment=unlisted");
    await api("DELETE", "environments/unlisted");
    await api("DELETE", "config/target/limit");
  },

  async target_of_a_grant_can_be_created() {
    const page = await open("icon.svg");
    const grants = [{ environment: "granted", prefix: "", verbs: ["read"] }];
    const roles = [{ name: "early", grants, permissions: [] }];
    await page.route("**/v1/me", async (route) =>
      route.fulfill({ json: { ...(await (await route.fetch()).json()), roles } }),
    );
    await page.goto(page.url().replace("icon.svg", "#/configs"));
    await page.menu("More", "Manage environments…");
    await page.field("Parent of granted").waitFor();
    await page.enter("New environment", "granted");
    await page.choose("Inherits from", "Nothing");
    await page.hit("Add");
    await page.see("granted is added.");
    await close(page);
    await api("DELETE", "environments/granted");
  },

  async views_create_in_the_chosen_place() {
    const page = await openShop("root", "#/flags?show=dev&do=new");
    const holds = (name, value) => becomes(() => page.field(name).inputValue(), value);
    await holds("Environment", "dev");
    await page.visit("#/configs?show=prod&do=new");
    await holds("Environment", "prod");
    await page.choose("Environment", "staging");
    await page.hit("Cancel");
    await page.hit("New config");
    await holds("Environment", "staging");
    await page.visit("#/services?namespace=team&do=new");
    await page.field("Host").waitFor();
    await holds("Namespace", "team");
    await close(page);
  },

  async views_open_a_secret_in_the_linked_namespace() {
    const page = await openShop("root", "#/secrets?path=db/main");
    await page.see("in namespace secret");
    await page.visit("#/secrets?path=db/main&namespace=other");
    await page.see("Cannot read the secret db/main");
    await close(page);
  },

  async views_do_not_drop_the_limits_of_a_quota() {
    const page = await openShop("root", "#/quotas");
    await page.hit("New quota");
    await page.enter("Name", "confman/config/");
    await page.field("Keys").pressSequentially("1e");
    await page.hit("Save");
    await page.see("Keys must be a number.");
    await page.enter("Keys", "300");
    await page.hit("Save");
    await page.see("It has a quota already.");
    await close(page);
  },

  async target_of_older_flag_versions() {
    for (let percentage = 0; percentage <= 100; percentage++)
      await api("PUT", "flags/target", { percentage });
    const page = await open("#/flag?name=target&environment=default&tab=history");
    await page.hit("Older versions");
    await page.see(/^Version 1$/);
    await close(page);
    await api("DELETE", "flags/target");
  },
};
