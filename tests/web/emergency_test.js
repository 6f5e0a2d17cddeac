// An approver rolls back alone, and an owner reviews that.
const assert = require("node:assert");
const { close, openShop } = require("./browser.js");

async function write(page, method, path, data) {
  const answer = await page.request.fetch(`${process.env.PAGE_SHOP}/v1/${path}`, {
    method,
    data,
    headers: { origin: process.env.PAGE_SHOP },
  });
  assert.ok(answer.ok(), `${path}: ${await answer.text()}`);
  return answer.json();
}

module.exports = {
  async project_emergency_rollback_is_reviewed_afterwards() {
    const root = await openShop("root"),
      set = (value) =>
        write(root, "POST", "txn", [{ environment: "prod", key: "night/workers", value }]);
    await write(root, "PUT", "projects/night", { environments: ["prod"] });
    const { revision } = await set(8);
    await set(0);
    await write(root, "PUT", "projects/night", { review: ["prod"] });
    for (const role of ["approver", "owner"]) {
      await write(root, "PUT", `users/night-${role}`, { roles: [] });
      await write(root, "POST", `users/night-${role}?action=password`, { password: "demo" });
      await write(root, "POST", "projects/night/members", { user: `night-${role}`, role });
    }
    const page = await openShop("night-approver", "#/project?project=night");
    await page.hit("Roll back…");
    await page.getByLabel("Back to").selectOption("revision");
    await page.getByLabel("Revision", { exact: true }).fill(String(revision));
    await page.hit("Review");
    await page.getByLabel("This is an emergency").check();
    await page.getByLabel("What is the emergency?").fill("checkout is down");
    await page.hit("Roll back");
    await page.see("night is rolled back");
    const { value } = await write(root, "GET", "config/night/workers?environment=prod");
    assert.strictEqual(value, 8);

    const owner = await openShop("night-owner", "#/project?project=night");
    await owner.see("awaits the review of a second person");
    await owner.getByRole("link", { name: /^Open draft/ }).click();
    await owner.see("night-approver made this change in an emergency");
    await owner.hit("Approve");
    await owner.see("It has been reviewed");
    await write(root, "DELETE", "projects/night");
    for (const x of [page, owner, root]) await close(x);
  },
};
