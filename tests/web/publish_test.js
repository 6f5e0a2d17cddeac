// The review, drafts and rollbacks.
const assert = require("node:assert");
const { accessible, api, close, open, put, read, row, send } = require("./browser.js");

// The page on that config of default, with a change under review.
async function reviewed(key, text) {
  const page = await open(`#/configs?environment=default&key=${key}`);
  await page.enter("Value", text);
  await page.hit("Review");
  await page.see("It passes all checks.");
  return page;
}

module.exports = {
  async approvals_are_told_before_and_counted_truly() {
    await put("agreed/limit", 1);
    await api("PUT", "guards/agreed/", { approvals: 2 });
    const page = await reviewed("agreed/limit", "2");
    await page.see("It needs 2 approvals");
    assert.strictEqual(await page.getByRole("button", { name: "Publish" }).count(), 0);
    await accessible(page);
    await page.hit("Propose");
    await page.hit(/^Open draft \d/, "link");
    await page.see("It needs 2 approvals from someone other than anonymous.");
    assert.strictEqual(await page.getByRole("button", { name: "Approve" }).count(), 0);
    const approve = `drafts/${page.url().split("=").pop()}:approve`;
    assert.strictEqual((await send("POST", approve, {})).status, 403);
    // An approval that was valid stops counting when the guard is tightened.
    await api("PUT", "guards/agreed/", { author_may_approve: true });
    await api("POST", approve, {});
    await api("PUT", "guards/agreed/", { author_may_approve: null });
    await page.reload();
    await page.see("This does not count: authors cannot approve their own draft.");
    assert.strictEqual((await read("agreed/limit")).value, 1);
    await api("DELETE", "guards/agreed/");
    await close(page);
  },

  async who_inherits_it_is_told_before() {
    await api("PUT", "environments/heir", { parent: "default" });
    await put("willed/limit", 1);
    const page = await reviewed("willed/limit", "2");
    await page.see("It also applies to heir");
    await close(page);
    await api("DELETE", "environments/heir");
  },

  async conflict_is_shown_and_not_lost() {
    await put("shop/race", "one");
    const page = await reviewed("shop/race", "mine");
    await put("shop/race", "theirs");
    await page.hit("Publish");
    await page.getByRole("alert").getByText("anonymous published version 2").waitFor();
    await page.locator("dialog .gone", { hasText: "theirs" }).waitFor();
    assert.strictEqual((await read("shop/race")).value, "theirs");
    await page.hit("Publish");
    await page.see("published as version 3");
    assert.strictEqual((await read("shop/race")).value, "mine");
    await page.hit("Undo");
    await page.see("The change is undone.");
    assert.strictEqual((await read("shop/race")).value, "theirs");
    await close(page);
  },

  async a_rate_limited_change_can_be_published_again() {
    await put("limited/limit", 1);
    const page = await reviewed("limited/limit", "2");
    const detail = "the rate limit is exceeded";
    await page.route("**/v1/txn*", (route) => route.fulfill({ status: 429, json: { detail } }));
    await page.hit("Publish");
    await page.locator("dialog .problem:not([hidden])").waitFor();
    await page.unroute("**/v1/txn*");
    await page.hit("Publish");
    await page.see("published as version 2");
    page.wrong = page.wrong.filter((x) => !x.includes("status of 429"));
    await close(page);
  },

  async a_guard_added_during_the_review_is_shown_once() {
    await put("late/limit", 1);
    const page = await reviewed("late/limit", "2");
    await api("PUT", "guards/late/", { approvals: 1 });
    await page.hit("Publish");
    await page.locator("dialog .problem").waitFor();
    const text = await page.getByRole("dialog").innerText();
    assert.strictEqual(text.match(/This change needs a review/g).length, 1, text);
    assert.strictEqual(text.match(/requires 1 approval/g).length, 1, text);
    assert.doesNotMatch(text, /passes all checks/);
    assert.strictEqual(await page.getByRole("button", { name: "Publish" }).count(), 0);
    await page.hit("Propose");
    await page.see(/Draft \d+ is proposed/);
    assert.strictEqual((await read("late/limit")).value, 1);
    const { items } = await api("GET", "drafts");
    await api("DELETE", `drafts/${items.find((x) => x.title.includes("late/limit")).id}`);
    await api("DELETE", "guards/late/");
    await close(page);
  },

  async a_conflict_in_the_rollout_dialog_is_explained_once() {
    await put("raced/limit", 1);
    const page = await reviewed("raced/limit", "2");
    await page.choose("How", "In waves");
    await put("raced/limit", 3);
    await page.hit("Roll out…");
    await page.see("Somebody changed this meanwhile.");
    await page.hit("Start");
    await page.see("refused for the reason shown above");
    const text = await page.getByRole("dialog", { name: "Roll out in waves" }).innerText();
    assert.strictEqual(text.match(/Somebody changed/g).length, 1, text);
    assert.doesNotMatch(text, /if_version|\/changes/);
    await page.hit("Cancel");
    await page.see("anonymous published version 2");
    await close(page);
  },

  async at_a_time() {
    await put("later/limit", 1);
    const page = await reviewed("later/limit", "2");
    await page.choose("When", "At a set time");
    await page.hit("Schedule");
    await page.see("Choose a time in the future.");
    await page.enter("Time", "2040-01-01T08:00");
    await page.hit("Schedule");
    await page.see("is scheduled for 1 Jan 2040");
    await page.hit(/^Open draft \d/, "link");
    await page.hit("Cancel schedule");
    await page.see("is no longer scheduled");
    assert.strictEqual((await read("later/limit")).value, 1);
    await close(page);
  },

  async a_draft_is_proposed_renewed_approved_and_published() {
    await put("shop/drafted", 1);
    const page = await reviewed("shop/drafted", "2");
    await page.enter("Reason", "more of it");
    await page.hit("Save as draft");
    await page.see(/Draft \d+ is proposed/);
    assert.strictEqual((await put("shop/drafted", 7)).version, 2);
    await page.hit(/^Drafts \d/, "link");
    await row(page, "more of it").getByText("blocked").click();
    await page.hit("Propose again");
    await page.see("can be published");
    await page.locator(".change .new", { hasText: "2" }).waitFor();
    await page.enter("Comment", "fine");
    await page.hit("Approve");
    await page.locator(".rows").getByText("fine").waitFor();
    await accessible(page);
    await page.hit("Publish");
    await page.see("Published by anonymous");
    assert.strictEqual((await read("shop/drafted")).value, 2);
    await page.visit("#/configs?key=shop/drafted&tab=history");
    await page.see("“more of it”");
    await close(page);
  },

  async a_guarded_rollback_is_proposed() {
    const before = await put("back/one", 1);
    await put("back/one", 2);
    for (const key of ["two", "three"]) await put(`back/${key}`, 2);
    await api("PUT", "guards/back/", {
      approvals: 1,
      author_may_approve: true,
      max_deleted_percent: 10,
    });
    const page = await open("#/configs?environment=default&prefix=back/");
    await page.hit("Roll back…");
    await page.choose("Back to", "A revision");
    await page.enter("Revision", String(before.revision));
    await page.hit("Review");
    await page.see("3 changes: 1 changed, 2 removed.");
    await page.hit("Delete it anyway", "checkbox");
    await accessible(page);
    await page.confirm("Propose");
    await page.hit("Open");
    await page.hit("Approve");
    await page.hit("Publish");
    await page.see("Publish anyway?");
    await page.hit("Publish");
    await page.see("Published by");
    assert.strictEqual((await read("back/one")).value, 1);
    assert.strictEqual((await send("GET", "config/back/two")).status, 404);
    await close(page);
  },
};
