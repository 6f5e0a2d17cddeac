// Ten everyday jobs in the demo shop, each from the start page. A step is a click, or one field
// filled in. With KEYBOARD=1 every control is reached by Tab and arrows instead.
const assert = require("node:assert");
const { api, cell, close, open, openShop, row, rows, becomes } = require("./browser.js");

const PROD = -1,
  FLAG_PROD = 4; // columns
const go = (page, name) => page.pick(page.locator(".side a", { hasText: name }));
const value = async (page, key, environment = "prod") =>
  (await page.api(`config/${key}?environment=${environment}`)).value;

// Checks the number of steps, so that a job cannot get longer unnoticed.
const job = (user, steps, work) => async () => {
  const page = await openShop(user);
  await work(page);
  assert.strictEqual(page.steps, steps);
  await close(page);
};

module.exports = {
  job_change_a_value_in_one_environment: job("reviewer", 5, async (page) => {
    await go(page, "Configs");
    await page.pick(cell(page, "stock/warn_below", PROD));
    await page.enter("Value", "15");
    await page.publish();
    await page.see("is published");
    assert.deepStrictEqual(
      [await value(page, "stock/warn_below"), await value(page, "stock/warn_below", "dev")],
      [15, 12],
    );
  }),

  job_compare_two_environments: job("developer", 5, async (page) => {
    await go(page, "Configs");
    await page.menu("4 environments");
    await page.hit("default", "checkbox");
    await page.hit("prod", "checkbox");
    await page.hit(/^Different/);
    await becomes(() => rows(page).locator(".name").allTextContents(), [
      "checkout/limits/daily",
      "mail/sender",
      "payment/db/pool",
    ]);
  }),

  job_roll_back_to_yesterday: job("reviewer", 7, async (page) => {
    await go(page, "Configs");
    await page.hit(/^search\//);
    await page.hit("Roll back…");
    await page.choose("Environment", "prod");
    await page.choose("Back to", "Yesterday at this time");
    await page.hit("Review");
    await page.confirm("Roll back");
    await page.see("Rolled back to");
    assert.strictEqual(await value(page, "search/page_size"), 24);
    const other = await openShop("reviewer", "#/configs");
    await other.hit("Roll back…");
    await other.choose("Environment", "prod");
    await other.choose("Back to", "Yesterday at this time");
    await other.hit("Roll back its flags too", "checkbox");
    await other.hit("Review");
    await other.locator(".diff .new", { hasText: "All others: 5% on" }).waitFor();
    await other.see("3 clients will get it.");
    await close(other);
  }),

  job_flag_for_ten_percent_and_one_person: job("reviewer", 7, async (page) => {
    await go(page, "Flags");
    await page.pick(cell(page, "gift-cards", FLAG_PROD));
    await page.enter("Percentage", "10");
    await page.hit("People");
    await page.enter("People", "customer-7");
    await page.publish();
    await page.see("is published");
    await page.goBack();
    await cell(page, "gift-cards", FLAG_PROD).getByText("10% plus 1 user").waitFor();
  }),

  job_why_a_user_got_a_variant: job("developer", 3, async (page) => {
    await go(page, "Flags");
    await page.pick(cell(page, "new-checkout", FLAG_PROD));
    await page.enter("User ID", "customer-1042");
    await page.see("Result: on, by step 1");
    await page.locator(".step.chosen", { hasText: "customer-1042" }).waitFor();
    await page.field("User ID").fill("customer-1");
    await page.see(/Step 2 does not match: country is one of DE, AT$/);
  }),

  job_propose_and_approve: job("developer", 5, async (page) => {
    await go(page, "Configs");
    await page.pick(cell(page, "checkout/limits/per_order", PROD));
    await page.enter("Value", "2000");
    await page.hit("Review");
    await page.see("It needs 1 approval.");
    await page.confirm("Propose");
    await job("reviewer", 4, async (other) => {
      await go(other, /Drafts\s*2/);
      await other.pick(cell(other, "per_order", 0));
      await other.hit("Approve");
      await other.hit("Publish");
      await other.see("Published by reviewer");
      await other.locator(".diff .gone", { hasText: "1500" }).waitFor();
      await other.visit("#/timeline");
      await other.see("developer, reviewer");
    })();
    assert.strictEqual(await value(page, "checkout/limits/per_order"), 2000);
  }),

  job_rotate_a_secret: job("root", 5, async (page) => {
    await go(page, "Secrets");
    await page.pick(cell(page, "mail/smtp", 0));
    await page.hit("New version…");
    await page.hit("Generate password");
    await page.hit("Store");
    await page.see("stored as version 2");
    const { data } = await page.api("secrets/mail/smtp");
    assert.match(`${data.user} ${data.password}`, /^shop [\w-]{32}$/);
  }),

  job_give_rights_to_one_prefix: job("root", 7, async (page) => {
    await go(page, "Users and roles");
    await page.hit("Give access");
    await page.enter("Name", "colleague");
    await page.enter("Password", "demo");
    await page.enter("Prefix", "mail/");
    await page.choose("Permissions", "Read and change");
    await page.hit("Give access");
    await page.see("colleague has access to mail/ in prod.");
    const other = await openShop("colleague", "#/configs");
    await other.pick(cell(other, "mail/sender", PROD));
    await becomes(() => rows(other).count(), 2);
    await other.enter("Value", "news@shop.example");
    await other.publish();
    await other.see("is published");
    await other.visit("#/flags");
    await other.see("No flags that you can read");
    await other.visit("#/rules");
    await other.see("You cannot list guards");
    await close(other);
  }),

  async job_new_user_gets_no_leftover_role() {
    const page = await openShop("root", "#/access");
    const give = async (prefix) => {
      await page.hit("Give access");
      await page.enter("Name", "leaver");
      await page.enter("Prefix", prefix);
      await page.hit("Give access");
    };
    await give("mail/");
    await page.see("leaver has access to mail/");
    await page.hit("Delete user leaver");
    await page.hit("Delete");
    await becomes(() => page.getByRole("button", { name: "Delete user leaver" }).count(), 0);
    await give("shop/");
    await page.see("The role user-leaver exists already");
    assert.equal((await page.api("users/leaver")).roles, undefined);
    await close(page);
  },

  async job_give_access_retries_and_reaches_one_user() {
    const page = await open("#/access");
    await page.hit("Give access");
    await page.enter("Name", "retry");
    await page.enter("Password", "x".repeat(73));
    await page.hit("Give access");
    await page.locator("dialog .problem").waitFor();
    await page.enter("Password", "shorter");
    await page.hit("Give access");
    await page.see("retry has access to");
    await api("PUT", "users/deputy", { roles: ["user-retry"] });
    await page.hit("Give access");
    await page.choose("User", "retry");
    await page.hit("Give access");
    await page.see("deputy would get this access");
    await close(page);
    for (const path of ["users/retry", "users/deputy", "roles/user-retry"])
      await api("DELETE", path);
  },

  async job_import_starts_at_the_selected_prefix() {
    const page = await openShop("root", "#/configs?prefix=mail/");
    await page.menu("More", "Import…");
    await becomes(() => page.getByLabel("Prefix", { exact: true }).inputValue(), "mail/");
    await close(page);
  },

  job_find_a_change_and_undo_it: job("root", 5, async (page) => {
    await go(page, "Timeline");
    // The server's history was written just before this process started.
    const minutes = 180 + new Date().getTimezoneOffset();
    const then = new Date(performance.timeOrigin - minutes * 60e3);
    await page.enter("Around", then.toISOString().slice(0, 16));
    await rows(page).first().filter({ hasText: "waits for review in prod" }).waitFor();
    await row(page, "200 → 500").filter({ hasText: "reviewer" }).waitFor();
    await page.pick(cell(page, "200 → 500", 0));
    await page.see("“The newsletter is slow”");
    await page.hit("Undo…");
    await page.confirm("Roll back");
    await page.see("is rolled back in prod");
    assert.strictEqual(await value(page, "mail/batch_size"), 200);
    await becomes(() => row(page, "payment/db/pool").count(), 0);
  }),

  job_who_runs_the_old_value: job("developer", 1, async (page) => {
    await go(page, "Who runs what");
    await page
      .getByRole("row", { name: "payment-2" })
      .getByText("payment/db/pool is still 20, not 5")
      .waitFor();
    await page.visit("#/configs?environment=prod&key=payment/db/pool");
    await page.see("1 still runs an old value.");
    await page.visit("#/configs?environment=prod&key=payment/timeout_ms");
    await page.see("All run the newest version.");
    await page.visit("#/configs?environment=default&key=payment/db/pool"); // prod has its own
    await page.see("No named client subscribes to it.");
  }),
};
