// Drives the page at /ui/ in Chromium: PAGE (its address), PICTURES (a folder for screenshots, or
// nothing), CHROMIUM. Waits for what is seen, never for time. Runs the tests that its arguments
// name; --list prints the file of each test. run.py calls it.
const fs = require("node:fs");
const { openedSince, picture, start, stop } = require("./browser.js");

// In this order: the first needs an empty server, no test before views_test.js changes the shop,
// access_test.js turns sign-in on, and the last two leave hundreds of projects and a rollout in the
// shop.
const ORDER = `
  overview configs publish drafts flags secrets rotations certificates shapes keyboard lists rules
  vault sinks rollouts mesh services search manual summaries stale targets regions guards files
  views joining first_steps jobs many path shop_problems settings can_i access people projects
  issuers notifications outcomes environments emergency deliveries`
  .trim()
  .split(/\s+/)
  .map((subject) => `${subject}_test.js`);
// Any other file comes last. The files role_* have a cluster of their own (roles.js).
const others = fs.readdirSync(__dirname).filter((x) => /(?<!^page)_test\.js$/.test(x));
const tests = {},
  fileOf = {};
for (const file of new Set([...ORDER, ...others.sort()]))
  for (const [name, test] of Object.entries(require(`./${file}`))) {
    if (name in tests) throw new Error(`${file} and ${fileOf[name]} both have a test ${name}`);
    tests[name] = test;
    fileOf[name] = file;
  }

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
    failed = 0,
    skipped = 0;
  for (const [name, test] of Object.entries(tests)) {
    if (!process.argv.includes(name)) continue;
    if (Date.now() / 1000 > Number(process.env.CONFMAN_DEADLINE)) {
      skipped++;
      continue;
    }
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
  console.log(`${passed} passed, ${failed} failed, ${skipped} skipped`);
  process.exit(failed ? 1 : 0);
}

if (process.argv[2] === "--list") console.log(JSON.stringify(fileOf));
else main();
