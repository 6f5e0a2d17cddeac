// Regions on the page, in "us" of three regions that have had conflicts (three_regions.py).
const assert = require("assert");
const { accessible, close, inspectEveryLook, open, picture } = require("./browser.js");

const BASE = process.env.PAGE_REGIONS;

module.exports = {
  async regions_lag_homes_and_conflicts() {
    const page = await open("#/regions", {}, BASE);
    const press = (name) => page.getByRole("button", { name, exact: true }).first().click();
    await page.getByRole("img", { name: /eu to ap: \d.*ap to eu: \d/ }).waitFor();
    await page.getByRole("button", { name: "0 writes" }).nth(2).waitFor();
    await page.getByRole("button", { name: /^0 writes, up to \d conflicts$/ }).first().waitFor();
    await inspectEveryLook(page, "regions", "0 writes");
    await page.getByLabel("Preview a policy").selectOption("first-writer");
    await page.getByText("the replaced one").first().waitFor();
    await press("Review carts/c-88121");
    await press("Restore");
    await page.getByText("carts/c-88121 is restored").waitFor();
    assert.equal(await (await fetch(`${BASE}/v1/keys/carts/c-88121`)).text(), "2 items");
    await press("Review all of ap");
    await accessible(page);
    await page.getByRole("dialog").getByText("9 left").first().waitFor();
    await press("Restore all");
    await page.getByText("Restored: 0. Left for review: 2.").waitFor();
    assert.equal(await (await fetch(`${BASE}/v1/keys/stock/lamp`)).text(), "9 left");
    await press("Review confman/secret/secret/db");
    await press("Restore");
    await page.see("would remove versions of the secret");
    await press("Restore anyway");
    await page.see("confman/secret/secret/db is restored");
    assert.match(await (await fetch(`${BASE}/v1/secrets/db`)).text(), /of eu/);
    await press("Share a prefix");
    await page.getByLabel("Prefix", { exact: true }).fill("orders/");
    await press("Share");
    await press("Move home of orders/");
    await page.getByLabel("New home").selectOption("ap");
    await press("Move");
    await page.getByText("ap is the home of orders/ now").waitFor();
    await page.getByRole("button", { name: "0 writes" }).first().click();
    await page.getByText("0 acknowledged writes would be lost").waitFor();
    await close(page);
  },

  async regions_fail_over_and_recover() {
    const page = await open("#/regions", {}, BASE);
    for (const [from, to] of [
      ["eu", "ap"],
      ["ap", "eu"],
    ]) {
      await page.hit("Fail over");
      await page.getByLabel("New home").selectOption(to);
      await page.hit("Preview");
      await page.see(`confman/ moves from ${from}.`);
      await accessible(page);
      await page.hit("Move");
      await page.see(`${to} is the home now.`);
    }
    await page.hit("Recover");
    await page.hit("Recover now");
    await page.see("Offered in drafts: 0.");
    await close(page);
  },

  async regions_show_and_change_the_failover_mode() {
    const page = await open("#/regions", {}, BASE);
    await page.see("A home that is cut off keeps writing.");
    await page.hit("Change the mode");
    await page.getByLabel("Mode", { exact: true }).selectOption("automatic");
    await page.enter("Seconds before an automatic failover", "900");
    await page.hit("Change");
    await page.see("Mode: automatic, after 900 s. A home that is cut off stops writing.");
    for (const outcome of ["Shards do not count: ap.", "A home that is cut off stops writing."]) {
      await page.hit("Mark shards");
      await page.getByLabel("ap is a shard").click();
      await accessible(page);
      await page.hit("Save");
      await page.see(outcome);
    }
    const data = { mode: "unfenced" };
    assert.ok((await page.request.post(`${BASE}/v1/regions:failover-mode`, { data })).ok());
    await close(page);
  },

  async regions_are_not_added_twice() {
    const page = await open("#/regions", {}, BASE);
    await page.hit("Add region");
    await page.enter("Name", "eu");
    await page.enter("Peer addresses", new URL(BASE).host);
    await page.hit("Add");
    await page.see("eu is a region already.");
    await close(page);
  },

  async regions_are_not_changed_from_an_outdated_dialog() {
    const page = await open("#/regions", {}, BASE);
    const share = async (regions) => {
      const data = { prefix: "stale/", policy: "replicated", regions };
      assert.ok((await page.request.post(`${BASE}/v1/regions:share`, { data })).ok());
    };
    await share(["eu", "us"]);
    await page.hit("Change stale/");
    await share(["eu", "us", "ap"]);
    await page.hit("us", "checkbox");
    await page.hit("Change");
    await page.see("Somebody changed its regions meanwhile.");
    await page.hit("Cancel");
    await page.hit("Share a prefix");
    await page.enter("Prefix", "stale/");
    await page.hit("Share");
    await page.see("stale/ is shared already.");
    await close(page);
  },

  async regions_say_why_conflicts_are_missing() {
    const page = await open("#/overview", {}, BASE);
    const json = { items: [], unreachable: ["eu", "ap"], denied: ["eu"] };
    await page.route(/\/v1\/conflicts/, (route) => route.fulfill({ json }));
    await page.visit("#/regions");
    await page.see("No access to eu. No answer from ap.");
    await close(page);
  },

  async regions_list_what_only_one_region_has() {
    const page = await open("#/overview", {}, BASE);
    await page.route("**/v1/regions/us:what-if-lost*", async (route) => {
      const response = await route.fetch();
      const json = { ...(await response.json()), flag_overrides: 2, sole_prefixes: ["tax/"] };
      await route.fulfill({ response, json: { ...json, age_ms: 4000 } });
    });
    await page.visit("#/regions");
    await page.hit(/1 prefix, 2 flag overrides/);
    await page.see("plus all keys below tax/, which only us has.");
    await page.see("2 flags are switched off only in us.");
    await page.see("us has been silent for at least 4.0 s");
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close(page);
  },

  async regions_restore_the_deletions_of_a_write_last() {
    const page = await open("#/overview", {}, BASE);
    const lost = { region: "ap", time: "2026-01-01T00:00:00Z" };
    const common = { key: "set/k", kind: "key", why: "expelled", value: "", lost };
    const items = ["1-a", "1-b", "2-a"].map((id) => ({ ...common, id, deleted: id === "1-a" }));
    const restored = [];
    await page.route(/\/v1\/conflicts/, (route) => {
      const id = /([^/]+):restore/.exec(route.request().url());
      const since = new URL(route.request().url()).searchParams.get("unchanged_since");
      if (id) restored.push(since ? `${id[1]} after ${since}` : id[1]);
      return route.fulfill({ json: id ? { stamp: id[1] } : { items, unreachable: [] } });
    });
    await page.visit("#/regions");
    await page.hit("Review all of ap");
    await page.hit("Restore all");
    await page.see("Restored: 3. Left for review: 0.");
    assert.deepEqual(restored, ["1-b", "1-a after 1-b", "2-a after 1-a"]);
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close(page);
  },

  async regions_warn_of_a_write_that_has_not_replicated() {
    const page = await open("#/overview", {}, BASE);
    const headers = { "x-confman-replication": "pending" };
    await page.route(/\/v1\/conflicts/, (route) =>
      route.fulfill({ headers, json: { items: [], unreachable: [] } }),
    );
    await page.visit("#/regions");
    await page.getByText("this region still serves the old state").first().waitFor();
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await close(page);
  },

  async regions_values_that_merge() {
    for (const [policy, action, text, result] of [
      ["bounded-counter", "Add", "12", "Share of us"],
      ["set", "Add", "<b>lamp", "<b>lamp"],
      ["siblings", "Replace all", '{"city":"Oslo"}', '{"city":"Oslo"}'],
    ]) {
      const body = JSON.stringify({ prefix: `${policy}/`, policy });
      const headers = { "content-type": "application/json" };
      assert.ok((await fetch(`${BASE}/v1/regions:share`, { method: "POST", headers, body })).ok);
      const page = await open(`#/keys?key=${policy}/k`, {}, BASE);
      await page.getByRole("button", { name: /^(Add|Write)…$/ }).click();
      await page.getByLabel(/^(Amount|Element$|Value, as)/).fill(text);
      await page.getByRole("button", { name: action, exact: true }).click();
      await page.getByText(result, { exact: true }).waitFor();
      await accessible(page);
      if (policy === "bounded-counter") await picture(page, "merged");
      await close(page);
    }
  },
};
