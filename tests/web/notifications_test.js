// An owner manages a project's notification targets, a developer only sees them, and root manages
// the cluster's.
const assert = require("node:assert");
const http = require("node:http");
const { close, inspectEveryLook, open } = require("./browser.js");

async function openAs(user, hash) {
  const page = await open(hash, {}, process.env.PAGE_NOTIFY);
  await page.signIn(user, "pw");
  return page;
}

/** Runs the test with a receiver that root has permitted. It accepts all but the path /gone. */
const withReceiver = (test) => async () => {
  const bodies = [];
  const server = http.createServer(async (request, response) => {
    let body = "";
    for await (const part of request) body += part;
    bodies.push(body);
    response.writeHead(request.url === "/gone" ? 404 : 200).end();
  });
  await new Promise((done) => server.listen(0, "127.0.0.1", done));
  const endpoint = `127.0.0.1:${server.address().port}`;
  try {
    await asRoot("POST", "settings", { settings: { "notify-allow": endpoint } });
    await test(`http://${endpoint}`, bodies);
  } finally {
    server.close();
  }
};

async function asRoot(method, path, body) {
  const headers = { authorization: `Basic ${Buffer.from("root:pw").toString("base64")}` };
  const answer = await fetch(`${process.env.PAGE_NOTIFY}/v1/${path}`, {
    method,
    headers: { ...headers, "content-type": "application/json" },
    body: JSON.stringify(body),
  });
  assert.ok(answer.ok, await answer.text());
}

module.exports = {
  notifications_of_a_project: withReceiver(async (url, bodies) => {
    const page = await openAs("shop-owner", "#/project?project=shop");
    await page.hit("New target");
    await page.enter("URL", `${url.replace("127.0.0.1", "localhost")}/HIDDEN`);
    await page.hit("Add");
    await page.locator("dialog .problem", { hasText: "notify-allow" }).waitFor();
    await page.enter("URL", `${url}/HIDDEN`);
    await page.choose("Kind", "Mattermost");
    await page.hit("prod", "checkbox");
    await inspectEveryLook(page, "new-target", "Only these environments");
    await page.hit("Add");
    await page.see("default events in prod");
    await page.hit("Test mattermost");
    await page.see("has accepted a test message");
    assert.match(JSON.parse(bodies[0]).text, /This is a test, sent by shop-owner/);
    assert.doesNotMatch(await page.content(), /HIDDEN/);

    const developer = await openAs("shop-developer", "#/project?project=shop");
    await developer.see("default events in prod");
    const card = developer.getByRole("region", { name: "Notifications" });
    assert.strictEqual(await card.getByRole("button").count(), 0);
    await developer.visit("#/notifications");
    await developer.see("Only root sees these targets");
    await close(developer);

    await page.hit("Remove mattermost");
    await page.hit("Remove");
    await page.see("Nobody is told of its drafts");
    await close(page);
  }),

  notifications_of_the_cluster: withReceiver(async (url) => {
    const page = await openAs("root", "#/notifications");
    await page.hit("New target");
    await page.enter("URL", `${url}/gone`);
    await page.enter("Events", "config");
    await page.hit("Add");
    await page.see("whsec_");
    await page.hit("I have saved it");
    await asRoot("PUT", "config/a", { value: 1 });
    await inspectEveryLook(page, "notifications", /Failing.*404/);
    await page.hit("Test webhook");
    await page.getByRole("alert").filter({ hasText: "404" }).waitFor();
    page.wrong = page.wrong.filter((x) => !x.includes("status of 502"));
    await page.hit("Remove webhook");
    await page.hit("Remove");
    await page.see("Nobody is told of the cluster's problems.");
    await close(page);
  }),
};
