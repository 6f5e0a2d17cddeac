// A project's own environments in the demo shop, as each role.
const assert = require("node:assert");
const { accessible, becomes, cell, close, openShop } = require("./browser.js");

const CHECKOUT = "#/project?project=checkout",
  PATH = "projects/checkout/environments";
const card = (page) => page.getByRole("region", { name: "Own environments", exact: true });
const offered = (page, name) => card(page).getByRole("button", { name, exact: true }).count();
const listed = (page) => card(page).locator(".name").allTextContents();

async function ask(page, method, path, data) {
  const answer = await page.request.fetch(`${process.env.PAGE_SHOP}/v1/${path}`, {
    method,
    data,
    headers: { origin: process.env.PAGE_SHOP },
  });
  assert.ok(answer.ok(), `${path}: ${await answer.text()}`);
  return answer.json();
}

// Runs the test as a user who has only this role in the project.
const as = (role, test) => async () => {
  const root = await openShop("root"),
    user = `env-${role}`;
  await ask(root, "PUT", `users/${user}`, { roles: [] });
  await ask(root, "POST", `users/${user}?action=password`, { password: "demo" });
  await ask(root, "POST", "projects/checkout/members", { user, role });
  await ask(root, "POST", PATH, { name: "perf", parent: "dev" });
  const page = await openShop(user, CHECKOUT);
  await becomes(() => listed(page), ["perf"]);
  await test(page);
  await close(page);
  for (const { name, own } of (await ask(root, "GET", PATH)).environments)
    if (own) await ask(root, "DELETE", `${PATH}?name=${name}&force=true`);
  await ask(root, "DELETE", `users/${user}`);
  await close(root);
};

module.exports = {
  project_environments_of_a_viewer: as("viewer", async (page) => {
    assert.strictEqual(await card(page).getByRole("button").count(), 0);
    await card(page).getByRole("link", { name: "perf" }).click();
    await page.getByRole("columnheader", { name: "perf", exact: true }).waitFor();
  }),

  project_environments_of_a_developer: as("developer", async (page) => {
    assert.strictEqual(await offered(page, "Remove the environment perf"), 0);
    await page.hit("Add environment");
    await accessible(page);
    await page.enter("Name", "pr-412");
    await page.choose("Inherits from", "prod (reviewed)");
    await page.hit("Add");
    await page
      .getByRole("dialog")
      .getByText(/prod.* review/)
      .last()
      .waitFor();
    await page.choose("Inherits from", "staging");
    await page.hit("Add");
    await becomes(() => listed(page), ["perf", "pr-412"]);
    await page.hit("Key for pr-412");
    await page.see("cmk_checkout--pr-412_");
    await page.hit("I have saved it");
    await page.see("application in pr-412");

    const named = page.waitForRequest((r) => r.headers()["x-confman-project"] === "checkout");
    await card(page).getByRole("link", { name: "pr-412" }).click();
    await named;
    await page.getByRole("columnheader", { name: "pr-412", exact: true }).waitFor();
    await cell(page, "limits/daily", 2).click();
    await page.see("in pr-412, ");
    assert.doesNotMatch(await page.locator("body").innerText(), /checkout\.pr-412/);

    await page.visit(CHECKOUT);
    await page.hit("Remove the environment pr-412");
    await page.getByRole("dialog").getByRole("button", { name: "Remove", exact: true }).click();
    await becomes(() => listed(page), ["perf"]);
  }),

  project_environments_do_not_multiply_the_flags: as("developer", async (page) => {
    const flag = "flags/checkout.only-here?environment=checkout.perf";
    await ask(page, "PUT", flag, { percentage: 0 });
    const counted = page.waitForResponse(/flags\?environment=checkout\.perf.*usage=true/);
    await page.visit("#/flags?project=checkout");
    const names = (await (await counted).json()).flags.map((x) => x.name);
    assert.deepStrictEqual(names, ["checkout.only-here"]);
  }),

  project_environments_of_an_approver: as("approver", async (page) => {
    await page.hit("Add environment");
    await page.choose("Kind", "Personal");
    await page.hit("Add");
    await becomes(() => listed(page), ["env-approver", "perf"]);
    await page.see("personal, inherits from dev");
  }),

  project_environments_of_an_owner: as("owner", async (page) => {
    await page.hit("Add environment");
    await page.choose("Kind", "Permanent");
    await page.enter("Name", "qa");
    await page.hit("Add");
    await becomes(() => listed(page), ["perf", "qa"]);
    await page.hit("Remove the environment perf");
    await page.getByRole("dialog").getByRole("button", { name: "Remove", exact: true }).click();
    await becomes(() => listed(page), ["qa"]);
  }),
};
