// Projects in the demo shop: the start page, each role's page, members, keys and settings.
const assert = require("node:assert");
const { accessible, becomes, cell, close, open, openShop, row, rows } = require("./browser.js");

const CHECKOUT = "#/project?project=checkout";
const card = (page, name) => page.getByRole("region", { name, exact: true });
const tab = (page, name) => page.locator(".project-tabs").getByRole("link", { name }).click();
const heading = (page, name) => page.getByRole("heading", { level: 1, name }).waitFor();
const offered = (page, name, role = "button") =>
  page.getByRole(role, { name, exact: true }).count();
const names = (page) => rows(page).locator(".name").allTextContents();

// Sends a request as the page's user.
async function write(page, method, path, body) {
  const answer = await page.request.fetch(`${process.env.PAGE_SHOP}/v1/${path}`, {
    method,
    data: body,
    headers: { origin: process.env.PAGE_SHOP },
  });
  assert.ok(answer.ok(), `${path}: ${await answer.text()}`);
  return answer.json();
}

async function showsNoError(page) {
  assert.deepStrictEqual(await page.locator(".alert").allTextContents(), []);
  assert.doesNotMatch(
    (await page.locator("main, .drawer").allInnerTexts()).join().replace(/\s+/g, " "),
    /cannot read|could not be|interrupted|read again every/i,
  );
}

// The user has no roles but that in the project.
const tour = (role, secrets) => async () => {
  const root = await openShop("root"),
    user = `only-${role}`;
  await write(root, "PUT", `users/${user}`, { roles: [] });
  await write(root, "POST", `users/${user}?action=password`, { password: "demo" });
  await write(root, "POST", "projects/checkout/members", { user, role });
  const page = await openShop(user),
    writes = Number(role !== "viewer");
  await heading(page, "checkout");
  await card(page, "Configs").getByText("limits/daily").waitFor();
  await card(page, "Flags").getByText("one-click").waitFor();
  await card(page, "Services").getByText("3 of 3 up").first().waitFor();
  await card(page, "Open drafts").getByText("Raise the daily limit").waitFor();
  await becomes(() => card(page, "Secrets").getByText("version 1").count(), secrets.length);
  assert.strictEqual(await offered(page, "New config", "link"), writes);
  assert.strictEqual(await offered(page, "Add member"), Number(role === "owner"));
  assert.strictEqual(await offered(page, "New key"), Number(role === "owner"));
  await showsNoError(page);

  await tab(page, "Configs");
  await cell(page, "limits/daily", -1).click();
  await page.see("in prod, version");
  assert.strictEqual(await offered(page, "Review"), writes);
  await showsNoError(page);
  await tab(page, "Flags");
  await becomes(() => names(page), ["one-click", "vouchers"]);
  await cell(page, "one-click", 2).click();
  await page.see("Recent changes");
  await page.see("Result: on");
  await showsNoError(page);
  await page.hit("Flags of checkout /", "link");
  await tab(page, "Services");
  await becomes(() => names(page), ["basket", "checkout"]);
  await row(page, "basket").click();
  await page.see("3 instances");
  await showsNoError(page);
  await tab(page, "Drafts");
  await row(page, "Raise the daily").click();
  await page.see("It needs 1 approval");
  assert.strictEqual(await offered(page, "Add comment"), writes);
  assert.strictEqual(await offered(page, "Approve"), Number(/approver|owner/.test(role)));
  await showsNoError(page);
  assert.strictEqual(await offered(page, "Secrets", "link"), 2 * writes);
  if (writes) {
    await tab(page, "Secrets");
    await becomes(() => names(page), secrets);
    await row(page, "dev/db").click();
    await page.see("${secret:checkout/@env/db#FIELD}");
    assert.strictEqual(await offered(page, "Who can…"), Number(role !== "developer"));
    await showsNoError(page);
  }
  for (const [view, text] of Object.entries({
    configs: "limits/daily",
    flags: "checkout.one-click",
    overview: "Reads and writes work",
    deliveries: "checkout-1",
    timeline: "checkout/",
    rollouts: "No rollouts",
    access: "Only the role root can see",
    rules: "project:checkout",
  })) {
    await page.visit(`#/${view}`);
    await page.locator("main").getByText(text).first().waitFor();
    await showsNoError(page);
  }
  await page.visit("#/project?project=payment");
  await page.see("You cannot read the project payment");
  await close(page);
  await write(root, "DELETE", `users/${user}`);
  await close(root);
};
const ALL_SECRETS = ["dev/db", "prod/db", "prod/tax-api", "staging/db"];

module.exports = {
  project_of_a_viewer: tour("viewer", []),
  project_of_a_developer: tour("developer", ["dev/db", "staging/db"]),
  project_of_an_approver: tour("approver", ALL_SECRETS),
  project_of_an_owner: tour("owner", ALL_SECRETS),

  async project_segment_goes_to_production_with_its_flag() {
    const page = await openShop("developer", "#/flags?project=checkout");
    await page.menu("More", "Segments…");
    await page.choose("Environment", "dev");
    await page.hit("New segment");
    await page.enter("Name", "staff");
    await page.enter("Attribute", "email");
    await page.choose("Operator", "ends with");
    await page.enter("Value", "@example.com");
    await page.publish();
    await page.see("Segment checkout.staff is published.");
    await page.hit("Close");
    await page.hit("New flag");
    await page.enter("Name", "preview");
    await page.choose("Environment", "dev");
    await page.hit("Create");
    await page.hit("Rule");
    await page.choose("Operator", "in segment");
    await page.choose("Segment", "checkout.staff");
    await page.enter("email", "ann@example.com");
    await page.see("Result: on, by step 1");
    await page.publish();
    await page.see("published as version 2");
    await page.menu("Copy to", "prod…");
    await page.see("Segment checkout.staff");
    await page.confirm("Propose");
    const proposed = await page.getByText(/Draft \d+ is proposed/).textContent();

    const approver = await openShop("reviewer");
    await approver.visit(`#/drafts?id=${proposed.match(/\d+/)[0]}`);
    await approver.see("email ends with @example.com");
    for (const verb of ["Approve", "Publish"]) await approver.hit(verb);
    await approver.see("Published by reviewer");
    const variant = async (email) => {
      const path = `${process.env.PAGE_SHOP}/v1/flags/checkout.preview:evaluate?environment=prod`;
      const options = { data: { context: { email } }, headers: { origin: process.env.PAGE_SHOP } };
      return (await (await page.request.post(path, options)).json()).variant;
    };
    await becomes(() => Promise.all(["a@example.com", "a@other.test"].map(variant)), ["on", "off"]);
    const changes = ["dev", "prod"].flatMap((environment) => [
      { op: "delete", kind: "flag", key: "checkout.preview", environment },
      { op: "delete", kind: "segment", key: "checkout.staff", environment },
    ]);
    const { id } = await write(page, "POST", "drafts", { changes });
    await write(approver, "POST", `drafts/${id}:approve`, {});
    await write(approver, "POST", `drafts/${id}:publish`, {});
    await close(approver);
    await close(page);
  },

  async project_list_shows_problems_and_folds_unused_views() {
    const page = await openShop("root");
    await becomes(() => names(page), ["checkout", "payment", "search"]);
    await page.hit("See the overview", "link");
    await heading(page, /problem/);
    await page.getByRole("link", { name: "Sinks" }).waitFor();
    assert.strictEqual(await offered(page, "Regions", "link"), 0);
    await page.hit("More views");
    await page.hit("Regions", "link");
    await page.see("No regions are set up");
    await close(page);
  },

  async project_list_is_skipped_in_an_older_cluster() {
    const page = await open("#/search", {}, process.env.PAGE_SHOP);
    await page.signIn("root", "demo");
    await heading(page, "Search");
    await page.route("**/v1/projects", (route) =>
      route.fulfill({ status: 409, json: { code: "level", detail: "upgrade all members" } }),
    );
    await page.hit("confman", "link");
    await page.see("Recent changes");
    await close(page);
  },

  async project_takes_short_names_and_marks_new_references() {
    const page = await openShop("owner");
    await page.hit("New secret", "link");
    await page.enter("Path", "mail");
    await page.choose("Environment", "prod (reviewed)");
    await page.enter("Name", "password");
    await page.hit("Generate a value");
    await page.hit("Store");
    await page.see("prod/mail is stored");
    await page.hit("Who can…");
    await page.getByRole("dialog").getByText("service:checkout--prod").waitFor();
    await accessible(page);
    await page.hit("Close");

    await page.visit(CHECKOUT);
    await page.hit("New flag", "link");
    await page.enter("Name", "wallet");
    await page.hit("Create");
    await page.see("checkout.wallet is created in dev.");

    await page.visit(CHECKOUT);
    await page.hit("New config", "link");
    await page.enter("Key", "mail/password");
    await page.choose("Environment", "prod (reviewed)");
    await page.enter("Value", "${secret:checkout/@env/mail#password}");
    await page.hit("Create");
    await page.see("It needs 1 approval.");
    await page.confirm("Propose");
    await page.hit(/^Open draft \d/, "link");
    await page.see("checkout/mail/password in prod gets a new reference to a secret");
    await close(page);
  },

  async project_developer_releases_a_stuck_lock() {
    const root = await openShop("root"),
      user = "locking-developer",
      turn = { id: "0123456789abcdef", ttl_ms: 600000, value: "<b>host-1" };
    await write(root, "PUT", `users/${user}`, { roles: [] });
    await write(root, "POST", `users/${user}?action=password`, { password: "demo" });
    await write(root, "PUT", "projects/cron", {});
    await write(root, "POST", "projects/cron/members", { user, role: "developer" });
    await write(root, "POST", "locks/nightly:acquire?project=cron&environment=dev", turn);
    const page = await openShop(user, "#/project?project=cron");
    await card(page, "Locks").getByText("held by <b>host-1, token").waitFor();
    await page.hit("Release nightly in dev");
    await accessible(page);
    await page.hit("Release");
    await card(page, "Locks").getByText("Nobody holds a lock.").waitFor();
    await close(page);
    for (const path of ["projects/cron", `users/${user}`]) await write(root, "DELETE", path);
    await close(root);
  },

  async project_owner_shares_and_unshares() {
    const root = await openShop("root"),
      user = "sharing-owner";
    await write(root, "PUT", `users/${user}`, { roles: [] });
    await write(root, "POST", `users/${user}?action=password`, { password: "demo" });
    await write(root, "PUT", "projects/giver", { owner: user });
    await write(root, "PUT", "projects/taker", { owner: user });
    const page = await openShop(user, "#/project?project=giver");
    await write(page, "PUT", "config/giver/currency?environment=dev", { value: "EUR" });
    await page.hit("New share");
    await page.enter("Name", "currenc");
    await page.enter("With project", "taker");
    await page.hit("Share");
    await page.locator("dialog .problem", { hasText: "no config giver/currenc" }).waitFor();
    await accessible(page);
    await page.enter("Name", "currency");
    await page.hit("Share");
    await card(page, "Shares").getByText("config for taker in dev, staging, prod").waitFor();
    await page.visit("#/project?project=taker");
    await card(page, "Shares").getByText("${giver/currency}").waitFor();
    await write(page, "PUT", "config/taker/a?environment=dev", { value: "${giver/currency}" });
    await page.visit("#/project?project=giver");
    await page.hit("Stop sharing giver/currency with taker");
    await page.hit("Stop sharing");
    await page.locator("dialog .problem", { hasText: "uses the config" }).waitFor();
    await page.hit("Even if that breaks the references of taker", "checkbox");
    await page.hit("Stop sharing");
    await card(page, "Shares").getByText("It shares nothing").waitFor();
    await close(page);
    for (const key of ["taker/a", "giver/currency"])
      await write(root, "DELETE", `config/${key}?environment=dev`);
    for (const path of ["projects/giver", "projects/taker", `users/${user}`])
      await write(root, "DELETE", path);
    await close(root);
  },

  async project_is_created_run_and_deleted() {
    const root = await openShop("root", "#/projects");
    await root.hit("New project");
    await root.enter("Name", "Stock");
    await root.hit("Review");
    await root.locator("dialog .problem").waitFor();
    await root.enter("Name", "stock");
    await root.choose("Owner", "viewer");
    await root.hit("prod", "checkbox");
    await accessible(root);
    await root.hit("Review");
    await root.see(/It adopts what exists under its name: \d configs, 1 service\./);
    assert.strictEqual((await root.api("projects/stock")).name, undefined);
    await root.hit("Create");
    await card(root, "Configs").getByText("warn_below").waitFor();

    const page = await openShop("viewer");
    await becomes(() => rows(page).locator(".chip").allTextContents(), ["viewer", "owner"]);
    await row(page, "stock").click();
    await page.see("the only owner");
    await page.hit("Add member");
    await page.enter("User", "nobody");
    await page.hit("Add");
    await page.see("There is no user nobody. Ask root to add one");
    await page.choose("Kind", "A group of single sign-on");
    await page.hit("Add");
    await page.locator("dialog .problem", { hasText: "group:oidc:nobody" }).waitFor();
    await page.choose("Kind", "One person");
    await page.enter("User", "developer");
    await page.hit("Add");
    await page.hit("Role of developer");
    await page.choose("Role", "owner");
    await page.hit("Save");
    await page.see("developer has the role owner in stock.");

    const keyStatus = async (key) => {
      const headers = { authorization: `Bearer ${key}` };
      return (await fetch(`${process.env.PAGE_SHOP}/v1/me`, { headers })).status;
    };
    const shownKey = async () => {
      const key = await page.locator(".shown-once pre").textContent();
      await page.hit("I have saved it");
      return key;
    };
    await page.hit("New key");
    await page.choose("For", "staging");
    await page.hit("Create key");
    const first = await shownKey();
    await page.hit("Rotate the key staging");
    await page.choose("The old key expires", "at once");
    await page.hit("Rotate");
    const second = await shownKey();
    await becomes(() => Promise.all([first, second].map(keyStatus)), [401, 200]);
    await becomes(async () => (await page.content()).includes(second), false);
    await page.hit("Remove the key staging");
    await page.hit("Remove");
    await page.see("No keys yet");
    await page.hit("New key");
    await page.choose("For", "staging");
    await page.hit("Public: for browsers and phones", "checkbox");
    await page.enter("Origins", "https://a.example");
    await page.hit("Create key");
    assert.strictEqual(await keyStatus(await shownKey()), 401);
    await page.hit("Origins of the key public-staging");
    await page.enter("Origins", "https://b.example, https://c.example");
    await page.hit("Save");
    await page.see("public in staging, for https://b.example, https://c.example");
    await page.hit("Remove the key public-staging");
    await page.hit("Remove");
    await page.see("No keys yet");
    await page.hit("Remove viewer");
    await page.hit("Remove");
    await becomes(() => names(page), ["checkout"]);
    await close(page);

    await root.menu("Manage", "Settings…");
    await root.enter("Environments", "dev, qa, prod");
    await root.hit("Review");
    await root.see("These environments are created: qa.");
    await root.hit("Save");
    await card(root, "Configs").getByRole("columnheader", { name: "qa" }).waitFor();
    await root.menu("Manage", "Delete…");
    await root.hit("Delete");
    await becomes(() => names(root), ["checkout", "payment", "search"]);
    await close(root);
  },

  async project_objects_lead_to_their_project() {
    const page = await openShop("root", "#/access");
    await becomes(() => offered(page, "Project checkout", "link"), 3);
    assert.strictEqual(await page.getByRole("button", { name: /@checkout/ }).count(), 0);
    assert.strictEqual(await offered(page, "New key for checkout--prod"), 0);
    await page.choose("Verb", "approve");
    await page.enter("Resource", "checkout/retry");
    await page.enter("Environment", "prod");
    await page.hit("Who can…");
    await page.getByRole("list", { name: "Who can" }).getByText("owner@checkout").waitFor();
    await page.visit("#/rules?kind=guard&key=project:checkout");
    await page.see("This guard follows the settings of its project.");
    assert.strictEqual(await offered(page, "Delete…"), 0);
    await page.hit("Project checkout", "link");
    await heading(page, "checkout");
    await close(page);
  },

  async project_rolls_back_with_its_secrets() {
    const root = await openShop("root");
    await write(root, "PUT", "projects/again", { environments: ["dev", "prod"] });
    await write(root, "PUT", "users/again", { roles: [] });
    await write(root, "POST", "users/again?action=password", { password: "demo" });
    await write(root, "POST", "projects/again/members", { user: "again", role: "approver" });
    const store = (value) =>
      write(root, "POST", "txn", [
        ...["dev", "prod"].map((environment) => ({ environment, key: "again/mode", value })),
        { kind: "secret", namespace: "again", path: "dev/db", data: { password: `pw-${value}` } },
      ]);
    const { revision } = await store("good");
    await store("bad");
    const page = await openShop("again", "#/project?project=again");
    await page.hit("Roll back…");
    await page.choose("Environment", "All, with the schemas");
    await page.getByLabel("Back to").selectOption("revision");
    await page.getByLabel("Revision", { exact: true }).fill(String(revision));
    await page.getByLabel("Roll back the secrets too").check();
    await accessible(page);
    await page.hit("Review");
    await page.see("3 changes: 3 changed.");
    await page.see("Secret again/dev/db");
    await page.see("It passes all checks.");
    assert.strictEqual(await offered(page, "Save as draft"), 0);
    assert.doesNotMatch(await page.locator("body").innerText(), /pw-/);
    await page.hit("Roll back");
    await page.see(`again is rolled back to revision ${revision}.`);
    await becomes(() => card(page, "Configs").getByText("good").count(), 2);
    const secret = await write(root, "GET", "secrets/dev/db?namespace=again");
    assert.deepStrictEqual([secret.version, secret.data], [3, { password: "pw-good" }]);
    await write(root, "DELETE", "projects/again");
    await close(page);
    await close(root);
  },

  async project_roles_are_not_guessed_from_their_names() {
    const root = await openShop("root");
    await write(root, "PUT", "roles/owner@corp", { permissions: [] });
    await write(root, "PUT", "users/corp", { roles: ["owner@corp"] });
    await write(root, "POST", "users/corp?action=password", { password: "demo" });
    const page = await openShop("corp", "#/access");
    await page.see("Only the role root can see");
    assert.strictEqual(await offered(page, "Who can…"), 0);
    await close(page);
    await close(root);
  },

  async project_pages_stay_small_with_much_data() {
    const page = await openShop("root", "#/search");
    await write(page, "DELETE", "quotas/prefix/confman/config/");
    for (let i = 0; i < 300; i++) await write(page, "PUT", `projects/team-${i}`, {});
    for (let i = 0; i < 5000; i += 100) {
      const change = (_, k) => ({ environment: "dev", key: `team-7/k${i + k}`, value: k });
      await write(page, "POST", "txn", { changes: Array.from({ length: 100 }, change) });
    }
    const elements = () => page.locator("main *").count();
    await page.visit("#/projects");
    await page.see("303 projects");
    assert.ok((await elements()) < 1000);
    await page.visit("#/project?project=team-7");
    await page.see("All 5,000");
    assert.ok((await elements()) < 1000);
    // Another project's page reads none of these configs.
    const lists = [];
    page.on("request", (r) => r.url().includes("/v1/config?") && lists.push(r.url()));
    await page.visit("#/configs?project=checkout");
    await row(page, "limits/daily").waitFor();
    assert.ok(lists.every((x) => x.includes("prefix=checkout")));
    await close(page);
  },
};
