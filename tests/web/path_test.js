// One path for every change: promotion, large drafts, and the same records as the command line.
const assert = require("node:assert");
const { execFileSync } = require("node:child_process");
const { api, cell, close, inspect, inspectEveryLook, open, put, read } = require("./browser.js");

const { url, binary } = JSON.parse(process.env.PAGE_TEAMS || "{}");
const run = (user, project, words, input = "") =>
  execFileSync(binary, ["--user", `${user}:pw`, ...words.split(" ")], {
    env: { CONFMAN_ENDPOINT: url, CONFMAN_PROJECT: project },
    input,
  }).toString();

function weekByCommands() {
  const as = (role) => (words, input) => run(`cli-${role}`, "cli", words, input),
    [bob, cyd] = [as("developer"), as("approver")];
  function agree(words) {
    const { id } = JSON.parse(bob(`${words} --draft --json`));
    for (const verb of ["approve", "publish"]) cyd(`draft ${verb} ${id}`);
  }
  bob("config set workers 8 --type number -e staging");
  cyd("secret put db password=- -e prod", "s3");
  for (const share of [0, 10]) bob(`flag set wallet --percentage ${share} -e staging`);
  agree("promote workers --flag wallet --from staging --to prod");
  agree("rollback workers -e prod");
}

async function weekInBrowser() {
  const [bob, cyd] = [await open("", {}, url), await open("", {}, url)];
  await bob.signIn("web-developer", "pw");
  await cyd.signIn("web-approver", "pw");
  async function agree() {
    await bob.confirm("Propose");
    const proposed = await bob.getByText(/Draft \d+ is proposed/).last().textContent();
    await cyd.visit(`#/drafts?id=${proposed.match(/\d+/)[0]}`);
    for (const verb of ["Approve", "Publish"]) await cyd.hit(verb);
    await cyd.see("Published by web-approver");
  }
  await bob.visit("#/configs?project=web&environment=staging&key=web/workers");
  await bob.enter("Value", "8");
  await bob.publish();
  await bob.see("is published");
  await cyd.hit("New secret", "link");
  await cyd.choose("Environment", "prod (reviewed)");
  for (const [name, text] of Object.entries({ Path: "db", Name: "password", Value: "s3" }))
    await cyd.enter(name, text);
  await cyd.hit("Store");
  await cyd.see("prod/db is stored");
  await bob.visit("#/flags?project=web&do=new");
  await bob.enter("Name", "wallet");
  await bob.choose("Environment", "staging");
  await bob.hit("Create");
  await bob.enter("Percentage", "10");
  await bob.publish();
  await bob.see("web.wallet is published");
  await bob.visit("#/configs?project=web");
  await bob.hit("Promote…");
  await bob.choose("To", "prod (reviewed)");
  await bob.choose("From", "staging");
  await bob.hit("All, except deletions", "checkbox");
  await bob.hit("Review");
  await agree();
  await bob.visit("#/configs?project=web&environment=prod&key=web/workers&tab=history");
  await bob.hit("Roll back to version 1");
  await bob.getByText(/is proposed/).evaluateAll((old) => old.forEach((x) => x.remove()));
  await agree();
  for (const page of [bob, cyd]) await close(page);
}

// What was done, to what, and by whom, with one name for both projects.
function recordsOf(project) {
  const list = (noun) => run("root", project, `${noun} --json`).trim().split("\n");
  const timeline = JSON.parse(list("timeline").join("")).items.map((x) => [
    x.changes.map((c) => [c.kind, c.action, c.environment, c.about || c.name, c.version]),
    [x.by, x.author, x.approvers],
  ]);
  const audit = list("audit")
    .map((line) => JSON.parse(line))
    .filter((x) => x.result === "ok" && !x.dry_run && !x.step)
    .map((x) => [x.action, x.object, x.objects, x.environment, x.user, x.author, x.approvers]);
  return JSON.parse(JSON.stringify({ timeline, audit }).replaceAll(project, "shop"));
}

module.exports = {
  async first_week_leaves_the_records_of_the_command_line() {
    weekByCommands();
    await weekInBrowser();
    const expected = recordsOf("cli");
    const people = ["shop-approver", "shop-developer", ["shop-approver"]];
    assert.deepStrictEqual(expected.timeline[0][1], people);
    assert.deepStrictEqual(expected.audit[0].slice(-3), people);
    assert.deepStrictEqual(recordsOf("web"), expected);
  },

  async promotion_applies_only_what_was_reviewed() {
    await api("PUT", "environments/up", {});
    for (const name of ["up-a", "up-b"]) await api("PUT", `environments/${name}`, { parent: "up" });
    await put("up/limit", 50, "number", "up");
    await put("up/limit", 200, "number", "up-a");
    await put("up/left", 1, "number", "up-a");
    await api("PUT", "config/up/db?environment=up-a&force=true", {
      value: "${secret:up/@env/db#password}",
    });
    const page = await open("#/configs?show=up-a/up-b&prefix=up/");
    await page.hit("Promote…");
    await page.choose("From", "up-a");
    await page.choose("To", "up-b");
    await page.getByRole("row", { name: "up/limit 200 50 from up" }).waitFor();
    await inspect(page, "promote");
    await page.hit("Cancel");
    for (const key of ["db", "limit"]) await cell(page, key, 0).getByRole("checkbox").click();
    await page.hit("Promote selected…");
    await page.see("In up-b now");
    await page.hit("Review");
    await page.see("The secret of ${secret:up/@env/db#password} is missing.");
    await page.getByRole("button", { name: "Promote", exact: true, disabled: true }).waitFor();
    await inspect(page, "promote-refused");
    await page.hit("Cancel");
    await page.hit("up/db", "checkbox");
    for (const isStale of [true, false]) {
      await page.hit("Review");
      await page.locator(".gone", { hasText: "50" }).waitFor();
      await inspect(page, "promote-review");
      if (isStale) await put("up/limit", 300, "number", "up-a");
      await page.confirm("Promote");
      if (isStale) await page.see("Values have changed since").then(() => page.hit("Cancel"));
    }
    await cell(page, "limit", 2).getByText("300").waitFor();
    assert.strictEqual((await read("up/limit?environment=up-b")).value, 300);
    assert.strictEqual((await read("up/left?environment=up-b")).status, 404);
    await close(page);
  },

  async a_large_import_is_proposed_and_published() {
    await api("PUT", "environments/vast", {});
    const page = await open("#/configs?show=vast&environment=vast&do=import");
    await page.enter("Content", `{${Array.from({ length: 5000 }, (_, i) => `k${i}: 1`)}}`);
    await page.hit("Review");
    await page.confirm("Save as draft");
    await page.hit("Open");
    await inspectEveryLook(page, "draft-large", "5,000 changes: 5,000 added.");
    await page.hit("Publish");
    await page.see("Published by");
    assert.strictEqual((await read("k4999?environment=vast")).value, 1);
    await close(page);
  },
};
