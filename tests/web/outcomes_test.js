// An owner manages a project's metrics, and a developer lets them watch rollouts.
const assert = require("node:assert");
const { accessible, becomes, close, inspectEveryLook, open } = require("./browser.js");
const { connect } = require("./instance.js");

const { url, tokens } = JSON.parse(process.env.PAGE_OUTCOMES || "{}");
const METRICS = "projects/shop/metrics";

async function openAs(role, hash) {
  const page = await open(hash, {}, url);
  await page.signIn(`shop-${role}`, "pw");
  return page;
}

/** @param {string} who a role, or an environment for its application key */
async function ask(who, method, path, body, headers) {
  const answer = await fetch(`${url}/v1/${path}`, {
    method,
    headers: {
      authorization: `Bearer ${tokens[who]}`,
      "content-type": "application/json",
      ...headers,
    },
    body: JSON.stringify(body),
  });
  const text = await answer.text();
  assert.ok(answer.ok, `${path}: ${text}`);
  return text && JSON.parse(text);
}

let seed = 1,
  sequence = 0;
const random = () => (seed = (seed * 48271) % 2147483647) / 2147483647;
/** A cell of n outcomes, each of which is 1 with this probability. */
function cell(bucket, n, probability) {
  const sum = Array.from({ length: n }, random).filter((x) => x < probability).length;
  return [bucket, n, sum, sum];
}

/** Reports what countsFor gives for each watched metric, as the application on this host. */
async function report(host, countsFor) {
  const send = (body) =>
    ask("staging", "POST", "outcomes", body, { "x-confman-client": `till; host=${host}` });
  const counts = (await send({})).watches.flatMap(({ watch, metrics }) =>
    metrics.flatMap(({ name }) => countsFor(name).map((x) => ({ watch, metric: name, ...x }))),
  );
  await send({ process: host, sequence: ++sequence, counts });
}

/** Repeats a step until the rollout satisfies the condition. */
const repeat = (id, step, condition) =>
  becomes(async () => {
    await step();
    return condition(await ask("viewer", "GET", `rollouts/${id}`));
  }, true);

module.exports = {
  async outcomes_an_owner_manages_metrics() {
    const page = await openAs("owner", "#/project?project=shop");
    const stored = async () => (await ask("viewer", "GET", METRICS)).metrics;
    await page.hit("New metric");
    await page.enter("Name", "<b>slow");
    await page.choose("Measures", "The share of values above a limit");
    await page.enter("Limit", "300");
    await page.enter("Margin in percentage points", "0.007");
    await page.hit("prod", "checkbox");
    await page.hit("Add");
    await page.locator("dialog .problem", { hasText: "name" }).waitFor();
    await page.enter("Name", "slow");
    await accessible(page);
    await page.hit("Add");
    await page.getByRole("row", { name: /share above 300.*0.007 points.*all in prod/ }).waitFor();
    const [added] = await stored();
    assert.deepEqual([added.margin, added.limit, added.always], [0.00007, 300, ["prod"]]);

    const developer = await openAs("developer", "#/project?project=shop");
    await developer.see('flags.track("slow", context, value)');
    const card = developer.getByRole("region", { name: "Metrics", exact: true });
    assert.equal(await card.getByRole("button", { name: /New|Edit|Remove/ }).count(), 0);
    await close(developer);

    await page.hit("Edit slow");
    await page.choose("Better when", "higher");
    await page.hit("Save");
    await page.see("higher is better");
    assert.deepEqual(await stored(), [{ ...added, better: "higher" }]);
    await page.hit("Remove slow");
    await page.hit("Remove");
    await page.see("No metrics yet.");
    await close(page);
  },

  async outcomes_roll_back_a_flag() {
    const metric = { name: "checkout-failed", kind: "rate", margin: 0.005 };
    await ask("owner", "POST", METRICS, metric);
    const paid = { name: "paid", kind: "rate", margin: 0.05, better: "higher" };
    await ask("owner", "POST", METRICS, { ...paid, always: true });
    const flag = { kind: "flag", key: "shop.one-click", environment: "staging" };
    await ask("developer", "POST", "txn", { changes: [{ ...flag, value: { percentage: 0 } }] });
    const draft = await ask("developer", "POST", "drafts", {
      changes: [{ ...flag, value: { percentage: 100 } }],
    });
    const page = await openAs("developer", `#/drafts?id=${draft.id}`);
    await page.hit("Roll out…");
    await page.enter("Waves", "1%, 10%, 50%");
    await page.hit(/^checkout-failed/, "checkbox");
    const always = page.getByRole("checkbox", { name: "paid always watches" });
    assert.deepEqual([await always.isChecked(), await always.isDisabled()], [true, true]);
    await accessible(page);
    await page.hit("Start");
    await page.hit("See the rollout", "link");
    await page.see("No control group");
    await page.see("The metric checkout-failed");
    const id = new URLSearchParams(page.url().split("?")[1]).get("id");

    const traffic = (failures, users) => () =>
      report("a", (name) =>
        ["new", "control"].map((group) => {
          const rate = name === "paid" ? 0.6 : group === "new" ? failures : 0.01;
          return { group, cells: Array.from({ length: 64 }, (_, i) => cell(i, users, rate)) };
        }),
      );
    const outcome = (r) => r.outcomes.find((o) => o.metric === metric.name);
    await repeat(id, traffic(0.01, 1), (r) => outcome(r).history?.length > 5);
    const card = page.getByRole("region", { name: metric.name });
    await card.getByRole("img", { name: /^Difference in wave 1: .* points, with an/ }).waitFor();
    await ask("developer", "POST", `rollouts/${id}:next`, {});
    await repeat(id, traffic(0.03, 1), (r) => r.state === "undone");
    await page.see("Rolled back in wave 2");
    await page.locator(".waves li.idle", { hasText: "No verdict" }).waitFor();
    const final = outcome(await ask("viewer", "GET", `rollouts/${id}`));
    await card.getByText(final.why).waitFor();
    const counted = `in ${final.control.count.toLocaleString("en")} outcomes`;
    await card.locator("dd", { hasText: counted }).first().waitFor();
    await card.getByRole("img", { name: /wave 1: .* wave 2: \+/ }).waitFor();

    // The margin is on the harmful side of zero, and the whole last interval is in the chart.
    const heights = (name) =>
      page
        .getByRole("region", { name })
        .locator("line.zero, line.margin")
        .evaluateAll((all) => all.map((x) => x.y1.baseVal.value));
    const [zero, margin] = await heights(metric.name),
      [paidZero, paidMargin] = await heights(paid.name);
    assert.ok(margin < zero && paidMargin > paidZero);
    const perUnit = (zero - margin) / metric.margin;
    assert.ok(zero - final.high * perUnit > 0 && (final.high - final.low) * perUnit > 15);
    await inspectEveryLook(page, "rollout-outcomes", "% interval");
    await ask("owner", "DELETE", `${METRICS}?metric=paid`);
    await close(page);
  },

  async outcomes_roll_back_a_config() {
    await ask("owner", "POST", METRICS, { name: "latency", kind: "mean", margin: 20 });
    await ask("developer", "PUT", "config/shop/pool?environment=staging", { value: 20 });
    const hosts = ["a", "b", "c"];
    const instances = await Promise.all(hosts.map((x) => connect(url, "shop/", tokens.staging, x)));
    const page = await openAs("developer", "#/configs?environment=staging&key=shop/pool");
    await page.enter("Value", "2");
    await page.hit("Review");
    await page.choose("How", "In waves");
    await page.confirm("Roll out…");
    await page.enter("Waves", "host=a");
    await page.hit(/^latency/, "checkbox");
    await page.hit("Start");
    await page.hit("Open");
    const card = page.getByRole("region", { name: "latency" });
    await card.waitFor();
    const id = new URLSearchParams(page.url().split("?")[1]).get("id");

    const traffic = (slower) => async () => {
      for (const host of hosts) {
        const mean = 100 + 10 * random() + (host === "a" ? slower : 0);
        await report(host, () => [{ cells: [[0, 200, 200 * mean, 200 * (mean * mean + 400)]] }]);
      }
    };
    await repeat(id, traffic(0), (r) => r.outcomes[0].past?.count > 2000);
    await ask("developer", "POST", `rollouts/${id}:next`, {});
    await repeat(id, traffic(0), (r) => r.outcomes[0].history?.length > 3);
    await repeat(id, traffic(100), (r) => r.state === "undone");
    await page.see("Rolled back in wave 1");
    await card.getByRole("img", { name: /^Difference in wave 1: \+[\d.]+\.$/ }).waitFor();
    assert.doesNotMatch(await card.innerText(), /interval/i);
    await card.getByText("Changed hosts", { exact: true }).waitFor();

    // A promotion starts its rollout through another route.
    await ask("developer", "PUT", "config/shop/pool?environment=dev", { value: 30 });
    await page.visit("#/configs?project=shop");
    await page.hit("Promote…");
    await page.choose("From", "dev");
    await page.choose("To", "staging");
    await page.hit(/pool/, "checkbox");
    await page.hit("Review");
    await page.choose("How", "In waves");
    await page.confirm("Roll out…");
    await page.hit(/^latency/, "checkbox");
    await page.hit("Start");
    await page.hit("Open");
    await page.see("The metric latency");
    for (const instance of instances) instance.stop.abort();
    await close(page);
  },
};
