// The certificates and join tokens in the details of a cluster that `confman init` created.
const assert = require("node:assert");
const { close, inspectEveryLook, open } = require("./browser.js");

module.exports = {
  async joining_tokens_are_created_and_revoked() {
    const { url, password } = JSON.parse(process.env.PAGE_INIT);
    const page = await open("#/overview?members=1", { ignoreHTTPSErrors: true }, url);
    await page.signIn("root", password);
    await inspectEveryLook(page, "joining", "0 of 1");
    await page.see("The CA");
    await page.hit("New join token…");
    await page.field("Machines").pressSequentially("e");
    await page.hit("Create");
    await page.see("Machines must be a number.");
    await page.enter("Machines", "3");
    await page.hit("Create");
    const command = await page.field("Run this on the new machine").inputValue();
    assert.match(command, /^confman join cmjoin_\S+ --advertise HOST$/);
    await page.hit("Close");
    const created = page.getByRole("row").filter({ hasText: "0 of 3" });
    await page.pick(created.getByRole("button"));
    await created.waitFor({ state: "detached" });
    await close(page);
  },
};
