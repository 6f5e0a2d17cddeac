// Reviews, drafts, the timeline and rollouts, as a project's members use them.
const assert = require("node:assert");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { PICTURES, becomes, close, inspectEveryLook } = require("./browser.js");
const { binary, loseResponse, members, project, root } = require("./roles.js");

const { apps } = JSON.parse(process.env.PAGE_ROLES || "{}");
const HOSTS = ["a", "b", "c"];
const look = PICTURES ? inspectEveryLook : (page, name, text) => page.see(text);

// A program that appends each value that it is started with to its host's file.
function runApp(token, host, i) {
  const program = ["sh", "-c", `echo "$MODE" >>${apps}/${host}; exec sleep 3600`];
  const options = ["--endpoint", new URL(members[i].url).host, "-e", "prod"];
  options.push("--client", "till", "--label", `host=${host}`);
  return spawn(binary, ["run", ...options, "--", ...program], {
    env: { PATH: process.env.PATH, CONFMAN_TOKEN: token },
    stdio: ["ignore", "ignore", process.env.TIMES ? "inherit" : "ignore"],
  });
}
const valuesOf = (host) =>
  fs.existsSync(`${apps}/${host}`)
    ? fs.readFileSync(`${apps}/${host}`, "utf8").trim().split("\n")
    : [];
const running = () => HOSTS.map((host) => valuesOf(host).at(-1));

async function rollOutThroughGates(shop, change) {
  const first = await shop.as.developer("POST", "drafts", { changes: [change("first")] });
  await shop.as.approver("POST", `drafts/${first.id}:approve`, {});
  const page = await shop.open("approver", `#/drafts?id=${first.id}`);
  await page.hit("Roll out…");
  await look(page, "rollout-without-gates", "To let Prometheus or a webhook judge it, ask");
  const permissions = [{ prefix: "confman/outside/gate/", right: "read" }];
  await root("PUT", "roles/gatekeeper", { permissions });
  await root("POST", `users/${shop.user("approver")}?action=update`, { add_roles: ["gatekeeper"] });
  await page.reload();

  async function start(value) {
    const { id } = await shop.as.developer("POST", "drafts", { changes: [change(value)] });
    await shop.as.approver("POST", `drafts/${id}:approve`, {});
    await page.visit(`#/drafts?id=${id}`);
    await page.see(`Draft ${id} by`);
    await page.hit("Roll out…");
    await page.enter("Waves", "1, all");
    await page.enter("Prometheus query", 'errors{host=~"$in"}');
    await page.enter("Maximum value", "0.5");
    await page.enter("Webhook name", "smoke");
    await page.see("Wave 2: 3 of 3 hosts.");
    await page.hit("Start");
    await page.hit("See the rollout", "link");
    return id;
  }
  for (const [value, why] of [
    ["slow", "1 is above 0.5"],
    ["wrong", "smoke test ran"],
  ]) {
    const draft = await start(value);
    await page.see(new RegExp(`Rolled back in wave 1 of 2.*${why}`));
    await becomes(running, ["old", "old", "old"]);
    assert.equal(HOSTS.filter((host) => valuesOf(host).includes(value)).length, 1);
    await page.see("No client reports that it still runs its values.");
    await page.visit(`#/drafts?id=${draft}`);
    await page.see("Rolled back by the gate");
    assert.equal(await page.getByRole("button", { name: "Publish", exact: true }).count(), 0);
  }

  await start("new");
  await becomes(() => running().sort(), ["new", "old", "old"]);
  await page.see(/^(\d) of \1 good$/);
  const viewer = await shop.open("viewer", new URL(page.url()).hash);
  await viewer.see("The webhook approves");
  assert.equal(await viewer.getByRole("button", { name: /Pause|Roll back|Skip/ }).count(), 0);
  await look(viewer, "rollout-of-a-viewer", "The webhook approves");
  await viewer.visit("#/deliveries?kind=key&find=gated/mode&environment=prod");
  const shown = (host) =>
    viewer
      .getByRole("row")
      .filter({ hasText: `host ${host}`, hasNotText: "Gone" })
      .locator(".runs .mono")
      .allInnerTexts();
  const screen = async () => (await Promise.all(HOSTS.map(shown))).flat();
  await becomes(screen, running());
  for (const next of ["Running in wave 2 of 2.", "Done."]) {
    await page.hit("Skip ahead…");
    await page.hit("Skip ahead");
    await page.see(next);
    // A wave that is still being filled would only skip to its next hosts.
    await becomes(running, ["new", "new", "new"]);
  }
  await becomes(screen, running());
  await close(viewer);
  await close(page);
}

module.exports = {
  async role_drafts_conflicts_and_lost_responses() {
    const shop = await project("twice"),
      app = await shop.app("prod");
    const pool = (value) => ({ key: "twice/pool", environment: "prod", value });
    const drafts = async () =>
      (await shop.as.viewer("GET", "drafts?project=twice&state=open")).items;
    await shop.publish(pool(1));
    const page = await shop.open("developer", "#/configs?key=twice/pool&environment=prod");
    await page.enter("Value", "2");
    await shop.publish(pool(7));
    await page.see("while you were editing");
    await page.hit("Review");
    const review = page.getByRole("dialog");
    await review.getByText("twice-approver published version 2").waitFor();
    await review.locator(".gone", { hasText: "7" }).waitFor();
    assert.doesNotMatch(await review.innerText(), /passes all checks/);
    await look(page, "review-conflict", "It needs 1 approval.");

    await loseResponse(page, /txn$/, () => page.hit("Propose"));
    await page.see("This is done already");
    const [{ id }, ...more] = await drafts();
    assert.deepStrictEqual(more, []);
    const names = await shop.as.viewer("GET", `drafts/${id}?names=true`);
    assert.deepStrictEqual([names.configs, names.changes], [["prod/twice/pool"], undefined]);
    await page.hit(`Open draft ${id}`, "link");
    await page.enter("Comment", "please");
    await loseResponse(page, /:comment$/, () => page.hit("Add comment"));
    await page.see("has your comment");
    assert.equal((await shop.as.viewer("GET", `drafts/${id}`)).reviews.length, 1);
    await close(page);

    await shop.publish(pool(8));
    const approver = await shop.open("approver", `#/drafts?id=${id}`);
    await approver.hit("Propose again");
    await look(approver, "draft-take-over", "ask twice-developer to propose it again");
    await approver.hit("Cancel");
    assert.equal((await drafts())[0].author, "twice-developer");
    assert.equal((await app("GET", "config/twice/pool?environment=prod")).value, 8);
    await close(approver);
  },

  async role_drafts_timeline_names_actions_and_undoes() {
    const shop = await project("past"),
      app = await shop.app("dev");
    const keys = Array.from({ length: 36 }, (_, i) => `past/k${i}`);
    const write = (change) =>
      shop.as.developer(
        "POST",
        "txn?environment=dev&confirm=true",
        keys.map((key) => ({ key, ...change })),
      );
    await write({ value: 1 });
    await write({ op: "delete" });
    const page = await shop.open("developer", "#/timeline?project=past&kind=config");
    await page.see("in dev: deleted");
    await page.hit("Undo…");
    await page.confirm("Roll back");
    await page.see("The change is rolled back.");
    assert.equal((await app("GET", "config?prefix=past/&environment=dev")).items.length, 36);

    const instance = { service: "past", host: "127.0.0.7", port: 80, ttl_s: 0 };
    const { instance_id } = await app("POST", "register", instance);
    for (const on of [true, false]) await app("PUT", "maintenance", { instance_id, on });
    await page.visit("#/timeline?kind=maintenance");
    const actions = async () =>
      (await page.locator(".event", { hasText: "past" }).allInnerTexts()).map(
        (x) => /was (\w+)/.exec(x)?.[1],
      );
    await becomes(actions, ["ended", "begun"]);
    await app("POST", "deregister", { instance_id });
    await close(page);
  },

  async role_drafts_rollouts_with_a_query_and_a_webhook() {
    const shop = await project("gated"),
      { token } = await shop.app("prod");
    const change = (value) => ({ key: "gated/mode", environment: "prod", value });
    await shop.publish(change("old"));
    const programs = HOSTS.map((host, i) => runApp(token, host, i)),
      ended = Promise.all(programs.map((x) => once(x, "exit")));
    try {
      await becomes(running, ["old", "old", "old"]);
      const upToDate = async () =>
        (await shop.as.viewer("GET", "deliveries?key=gated/mode&environment=prod")).counts.running;
      await becomes(upToDate, 3);
      await rollOutThroughGates(shop, change);
    } finally {
      for (const x of programs) x.kill();
      await ended;
    }
  },
};
