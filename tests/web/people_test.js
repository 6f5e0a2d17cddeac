// An auditor's pages, the keys that a leaver has seen, and a secret that a developer proposes.
const assert = require("node:assert");
const { accessible, close, openShop } = require("./browser.js");

// Sends a request as the page's user.
async function send(page, method, path, data) {
  const answer = await page.request.fetch(`${process.env.PAGE_SHOP}/v1/${path}`, {
    method,
    data,
    headers: { origin: process.env.PAGE_SHOP },
  });
  assert.ok(answer.ok(), `${path}: ${await answer.text()}`);
  return answer.json();
}

// Plays a test in a new project, whose members are the users PROJECT-ROLE.
const inTeam = (project, roles, play) => async () => {
  const root = await openShop("root"),
    path = `projects/${project}`,
    pages = {};
  await send(root, "PUT", path, { review: ["prod"] });
  for (const [name, role] of Object.entries(roles)) {
    const user = `${project}-${name}`;
    await send(root, "PUT", `users/${user}`, { roles: [] });
    await send(root, "POST", `users/${user}?action=password`, { password: "demo" });
    await send(root, "POST", `${path}/members`, { user, role });
    pages[name] = await openShop(user);
  }
  await play(pages);
  for (const page of Object.values(pages)) await close(page);
  for (const { id } of (await send(root, "GET", `drafts?project=${project}`)).items)
    await send(root, "DELETE", `drafts/${id}`);
  for (const { name } of (await send(root, "GET", path)).keys)
    await send(root, "DELETE", `${path}/keys?key=${name}`);
  await send(root, "DELETE", path);
  for (const name of Object.keys(roles)) await send(root, "DELETE", `users/${project}-${name}`);
  await close(root);
};

module.exports = {
  project_an_auditor_reads_the_log: inTeam("books", { eve: "auditor" }, async ({ eve }) => {
    const tabs = eve.locator(".project-tabs");
    await tabs.getByRole("link", { name: "Audit" }).click();
    await eve.see("auditor@books");
    // The test's server has one member, so its answer gets a gap on the way.
    await eve.route("**/v1/audit?*", async (route) => {
      const json = await (await route.fetch()).json();
      await route.fulfill({ json: { ...json, missing: [{ text: "region <b>us</b> is down" }] } });
    });
    await eve.hit("Refresh");
    await eve.see("This list is incomplete: region <b>us</b> is down.");
    const [file] = await Promise.all([eve.waitForEvent("download"), eve.hit("Export")]);
    assert.strictEqual(file.suggestedFilename(), "audit-incomplete.jsonl");
    assert.strictEqual(await tabs.getByRole("link", { name: "Secrets" }).count(), 0);
  }),

  project_a_leavers_keys_are_rotated: inTeam(
    "leave",
    { ann: "owner", bob: "owner" },
    async ({ ann, bob }) => {
      await send(bob, "POST", "projects/leave/keys", { environment: "prod" });
      await bob.visit("#/overview");
      await ann.reload();
      await ann.hit("Remove leave-bob");
      await ann.hit("Remove");
      await ann.see("seen by leave-bob");
      await accessible(ann);
      await ann.hit("Rotate them");
      await ann.see("cmk_leave--prod_");
      await ann.hit("I have saved it");
      const [key] = (await send(ann, "GET", "projects/leave")).keys;
      assert.strictEqual(key.updated_by, "leave-ann");
    },
  ),

  project_a_developer_proposes_a_secret: inTeam(
    "cards",
    { dan: "developer", amy: "approver" },
    async ({ dan, amy }) => {
      await dan.hit("Propose a secret…");
      await dan.getByLabel("Path", { exact: true }).fill("stripe");
      await dan.getByLabel("Name", { exact: true }).fill("key");
      await dan.getByLabel("Value", { exact: true }).fill("sk-live");
      await dan.hit("Propose");
      await dan.see("It needs 1 approval");
      await amy.visit(new URL(dan.url()).hash);
      await amy.see("Its fields: key.");
      assert.doesNotMatch(await amy.content(), /sk-live/);
      await amy.hit("Approve");
      await amy.hit("Publish");
      await amy.see("Published by cards-amy");
      const secret = await send(amy, "GET", "secrets/prod/stripe?namespace=cards");
      assert.deepStrictEqual(secret.data, { key: "sk-live" });
      await send(amy, "DELETE", "secrets/prod/stripe?namespace=cards&all=true");
    },
  ),
};
