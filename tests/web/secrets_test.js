// The seal, and the versions of a secret.
const assert = require("node:assert");
const fs = require("node:fs");
const { accessible, api, close, open, openShop, put, row, becomes } = require("./browser.js");

module.exports = {
  async job_unseal_a_member_that_has_a_key_file() {
    const page = await openShop("root");
    const status = await page.evaluate(async () => {
      const headers = { "content-type": "application/json" };
      return (await fetch("/v1/seal/seal", { method: "POST", headers, body: "{}" })).status;
    });
    assert.strictEqual(status, 200);
    await page.visit("#/overview");
    await page.see("up, sealed");
    await page.visit("#/secrets");
    await page.see("because an operator sealed this member");
    await page.hit("Unseal");
    await page.see("This member is unsealed.");
    assert.strictEqual((await page.api("seal")).sealed, false);
    await close(page);
  },

  async secrets_are_revealed_for_a_reason() {
    const page = await open("#/secrets");
    const hidden = async () =>
      assert.doesNotMatch(
        (await page.content()) + (await page.evaluate(() => JSON.stringify(localStorage))),
        /correct horse/,
      );
    await page.hit("Set up…");
    await page.enter("Shares", "3");
    await page.enter("Needed to unseal", "2");
    await page.hit("Create shares");
    await page.getByRole("dialog", { name: "The shares" }).waitFor();
    await accessible(page);
    const shares = await page
      .locator(".shares li")
      .evaluateAll((all) => all.map((x) => x.firstChild.data));
    assert.strictEqual(shares.length, 3);
    await page.hit("I have saved them");
    await page.see("Create a secret");
    await api("POST", "seal/seal", {});
    await page.reload();
    for (const share of [shares[2], shares[0]]) {
      await page.hit("Unseal…");
      await page.enter("Share", share);
      await page.hit("Unseal");
    }
    await page.hit("New secret");
    await page.enter("Name", " password");
    await page.enter("Value", "correct horse");
    for (const path of ["db/main ", "db /main"]) {
      await page.enter("Path", path);
      await page.hit("Store");
      await page.see("Remove the spaces at the start or end of the path");
    }
    await page.enter("Path", "db/main");
    await page.hit("Store");
    await page.see("Remove the spaces at the start or end of the name");
    await page.enter("Name", "password");
    await accessible(page);
    await page.hit("Store");
    await row(page, "db/main").waitFor();
    await api("PUT", "secrets/added-elsewhere", { data: { password: "x" } });
    await page.hit("Refresh");
    await row(page, "added-elsewhere").waitFor();
    await page.visit("#/secrets?path=added-elsewhere");
    await page.see("in namespace secret, version 1");
    await api("PUT", "secrets/added-elsewhere", { data: { password: "y" } });
    await page.hit("Refresh");
    await page.see("in namespace secret, version 2");
    await page.visit("#/secrets?path=db/main");
    await api("DELETE", "secrets/added-elsewhere?all=true");
    await page.hit("Refresh");
    await row(page, "added-elsewhere").waitFor({ state: "detached" });
    await page.menu("More", "Seal…");
    await page.see("3 shares, of which any 2 unseal it");
    await accessible(page);
    await page.hit("New root key");
    await page.see("encrypted again in the background");
    await hidden();
    await page.hit("Reveal version 1");
    await page.hit("Reveal");
    await page.see("Enter a reason.");
    await page.enter("Reason", "a test");
    await page.hit("Reveal");
    await page.see("correct horse");
    await accessible(page);
    await page.hit("Hide");
    await api("POST", "secrets/db/main?action=patch", { data: { port: 5432 } });
    await page.hit("New version…");
    await page.enter("Value of password", "battery staple");
    await hidden();
    await page.hit("Store");
    await page.see("db/main is stored as version 3.");
    assert.deepStrictEqual((await api("GET", "secrets/db/main")).data, {
      password: "battery staple",
      port: 5432,
    });
    for (const name of ["Delete version 1", "Delete", "Restore version 1"]) await page.hit(name);
    await page.see("Version 1 is restored.");
    for (const name of ["Roll back version 1", "Roll back"]) await page.hit(name);
    await page.see("in namespace secret, version 4");
    assert.deepStrictEqual((await api("GET", "secrets/db/main")).data, {
      password: "correct horse",
    });
    for (const name of ["Destroy version 1", "Destroy"]) await page.hit(name);
    await page.see("Version 1 is destroyed.");
    await page.see("No config that you can read refers to it.");
    await put("uses/escaped", "$${secret:secret/db/main}");
    await api("PUT", "config/uses/another?force=true", {
      value: "${secret:secret/db/main2#password}",
    });
    await put("uses/field", "shop:${secret:secret/db/main#password}@db");
    await put("uses/nested", { logins: ["${secret:secret/db/main}"] });
    await page.see("uses/nested");
    const users = page.getByRole("link", { name: /^uses\// });
    await becomes(() => users.allTextContents(), ["uses/field", "uses/nested"]);
    await accessible(page);
    for (const name of ["Delete version 4", "Delete"]) await page.hit(name);
    await page.see("Configs refer to this secret; change them first.");
    await page.locator("dialog .problem li", { hasText: "uses/field" }).waitFor();
    await page.hit("Cancel");
    await page.hit("uses/field", "link");
    await page.see("in default, version 1");
    await page.keyboard.press("Escape");

    // A document is saved only if it has no secret, and the browser is not even sent one that has.
    const statuses = [];
    page.on("response", (r) => r.url().includes("/v1/document") && statuses.push(r.status()));
    await api("DELETE", "config/uses/another");
    await put("uses/plain/db/host", "db.example");
    await put("uses/plain/url", "//${uses/plain/db/host}");
    await page.menu("More", "Download document…");
    await page.enter("Prefix", "uses/");
    await page.hit("Download");
    await page.see("This document contains secrets");
    assert.deepStrictEqual(statuses, [304]);
    await accessible(page);
    await page.enter("Prefix", "uses/plain/");
    await page.getByRole("dialog").getByLabel("Format").selectOption(".properties");
    const [file] = await Promise.all([page.waitForEvent("download"), page.hit("Download")]);
    assert.strictEqual(file.suggestedFilename(), "default-uses-plain.properties");
    assert.strictEqual(
      fs.readFileSync(await file.path(), "utf8"),
      "db.host=db.example\nurl=//db.example\n",
    );
    await close(page);
    for (const key of ["escaped", "field", "nested", "plain/url", "plain/db/host"])
      await api("DELETE", `config/uses/${key}`);
  },
};
