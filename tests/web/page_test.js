// Drives the page at /ui/ in Chromium: PAGE (its address), PICTURES (a folder for screenshots, or
// nothing), CHROMIUM. Waits for what is seen, never for time. Prints "N passed, M failed".
const fs = require("node:fs");
const { openedSince, picture, start, stop } = require("./browser.js");

// In this order: the first needs an empty server, no test before views_test.js changes the shop,
// access_test.js turns sign-in on, and the last two leave hundreds of projects and a rollout in the
// shop.
const tests = {
  ...require("./overview_test.js"),
  ...require("./configs_test.js"),
  ...require("./publish_test.js"),
  ...require("./drafts_test.js"),
  ...require("./flags_test.js"),
  ...require("./secrets_test.js"),
  ...require("./rotations_test.js"),
  ...require("./certificates_test.js"),
  ...require("./shapes_test.js"),
  ...require("./keyboard_test.js"),
  ...require("./lists_test.js"),
  ...require("./rules_test.js"),
  ...require("./vault_test.js"),
  ...require("./sinks_test.js"),
  ...require("./rollouts_test.js"),
  ...require("./mesh_test.js"),
  ...require("./services_test.js"),
  ...require("./search_test.js"),
  ...require("./manual_test.js"),
  ...require("./summaries_test.js"),
  ...require("./stale_test.js"),
  ...require("./targets_test.js"),
  ...require("./regions_test.js"),
  ...require("./guards_test.js"),
  ...require("./files_test.js"),
  ...require("./views_test.js"),
  ...require("./joining_test.js"),
  ...require("./first_steps_test.js"),
  ...require("./jobs_test.js"),
  ...require("./many_test.js"),
  ...require("./path_test.js"),
  ...require("./shop_problems_test.js"),
  ...require("./settings_test.js"),
  ...require("./can_i_test.js"),
  ...require("./access_test.js"),
  ...require("./people_test.js"),
  ...require("./projects_test.js"),
  ...require("./issuers_test.js"),
  ...require("./notifications_test.js"),
  ...require("./outcomes_test.js"),
  ...require("./environments_test.js"),
  ...require("./emergency_test.js"),
  ...require("./deliveries_test.js"),
};
// These have a cluster of their own, and each makes its own project (roles.js).
for (const file of fs.readdirSync(__dirname).sort())
  if (/^role_.*_test\.js$/.test(file)) Object.assign(tests, require(`./${file}`));

// A deadline for each test, because the time of the whole suite depends on the machine's load. It
// also covers the waits that Playwright does not limit, such as page.evaluate and fetch.
const TEST_MS = 600000;

async function withinDeadline(work) {
  let timer;
  const late = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not finished after ${TEST_MS} ms`)), TEST_MS);
  });
  try {
    await Promise.race([work(), late]);
  } finally {
    clearTimeout(timer);
  }
}

async function closeFailedPages(name) {
  for (const page of openedSince()) {
    console.log(page.wrong.join("\n"));
    if (!page.isClosed()) await picture(page, `failed-${name}`);
    await page.context().close();
  }
}

async function main() {
  await start();
  let passed = 0,
    failed = 0;
  const only = process.argv.slice(2);
  for (const [name, test] of Object.entries(tests)) {
    if (only.length && !only.some((x) => name.startsWith(x))) continue;
    openedSince();
    try {
      const began = Date.now();
      await withinDeadline(test);
      passed++;
      if (process.env.TIMES) console.log(`${name}: ${Date.now() - began} ms`);
    } catch (e) {
      failed++;
      console.log(`FAIL ${name}: ${e.stack}`);
      await withinDeadline(() => closeFailedPages(name));
    }
  }
  await withinDeadline(stop);
  console.log(`${passed} passed, ${failed} failed`);
  process.exit(failed ? 1 : 0);
}

main();
