// A newcomer follows First steps on three members that `confman init` and `join` have set up, and
// runs what the screen shows. tests/sdk/first_steps_test.py runs the compiled languages.
const assert = require("node:assert");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");
const { becomes, close, inspectEveryLook, open } = require("./browser.js");

const ROOT = path.join(__dirname, "../..");
const READ = "Read it from an application";

// Pastes the client's blocks into a shell, and calls `meanwhile` with what that has printed.
async function paste(page, folder, client, meanwhile) {
  await page.hit(client);
  await page.getByRole("button", { name: client, pressed: true }).waitFor();
  const block = (name) => page.getByRole("group", { name, exact: true }).locator("pre");
  const file = { Python: "app.py", Node: "app.mjs" }[client];
  if (file) fs.writeFileSync(path.join(folder, file), await block(`Save as ${file}`).textContent());
  const script = `${await block("Connect").textContent()}\n${await block("Run").textContent()}`;
  // The SDKs are used in place, because installing them needs a registry.
  const env = {
    HOME: folder,
    PATH: `${folder}:${process.env.PATH}`,
    PYTHONPATH: path.join(ROOT, "sdk/python/src"),
    PYTHONDONTWRITEBYTECODE: "1",
    CONFMAN_TIMEOUT: "60s",
  };
  const shell = spawn("sh", ["-ec", script], { cwd: folder, env, detached: true });
  const ended = once(shell, "close");
  let output = "";
  for (const stream of [shell.stdout, shell.stderr]) stream.on("data", (x) => (output += x));
  try {
    await meanwhile((text) => becomes(() => (output.includes(text) ? text : output), text));
  } finally {
    if (shell.exitCode === null) process.kill(-shell.pid, "SIGTERM");
    await ended;
  }
}

async function follow(page, folder, password) {
  const step = (name) => page.getByRole("group", { name, exact: true });
  const done = (name) => step(name).getByRole("img", { name: "Done" });
  await page.signIn("root", password);
  await done("Turn on sign-in").waitFor();
  await page.hit("New project");
  await page.enter("Name", "cafe");
  await page.hit("Review");
  await page.hit("Create");

  await page.hit(/^Config A setting/, "link");
  await page.enter("Key", "menu/dish.of-the-day");
  await page.enter("Value", "pea soup");
  await page.hit("Create");
  await page.see("is created in dev.");
  await page.hit("Continue", "link");
  await page.hit(/^Flag A feature/, "link");
  await page.enter("Name", "tips");
  await page.hit("Create");
  await page.getByRole("heading", { name: /tips/, level: 1 }).waitFor();
  await page.see("First steps is not finished.");

  await page.goto(page.url().split("#")[0]);
  await page.see("read cafe/menu/dish.of-the-day and cafe.tips.");
  await page.hit("Create a key");
  await page.see("CONFMAN_TOKEN=cmk_cafe--dev");
  const stored = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
  assert.doesNotMatch(stored, /cmk_/);
  assert.equal((await step("Connect").textContent()).match(/https:/g).length, 3);

  await paste(page, folder, "curl", async (prints) => {
    await prints('"value":"pea soup"');
    await prints('"value":false');
  });
  // Neither a client of another environment nor one that rejects the value finishes the step.
  await page.evaluate(async () => {
    const subscribe = (environment, more) =>
      new Promise((acknowledged) => {
        const socket = new WebSocket(`wss://${location.host}/v1/subscribe`);
        const say = (message) => socket.send(JSON.stringify(message));
        socket.onopen = () => {
          say({ type: "hello", client: `decoy-${environment}`, instance: "1" });
          say({ type: "subscribe", id: 1, prefix: "cafe/", environment });
        };
        socket.onmessage = ({ data }) => {
          const { type, revision } = JSON.parse(data);
          if (type === "subscribed") acknowledged(say({ type: "ack", revision, ...more }));
        };
        (window.decoys = window.decoys || []).push(socket);
      });
    await Promise.all([subscribe("prod"), subscribe("dev", { error: "no soup" })]);
  });
  await page.see("1 client could not apply a change");
  // The guide has drawn the first of these answers by the time of the second.
  for (let n = 0; n < 2; n++) await page.waitForResponse(/deliveries\?key=/);
  await page.see("No running application has");
  assert.equal(await done(READ).count(), 0);
  await page.evaluate(() => window.decoys.forEach((x) => x.close()));

  await paste(page, folder, "confman run", async (prints) => {
    await prints("config: pea soup\n");
    await done(READ).waitFor();
  });
  await paste(page, folder, "Node", (prints) => prints("config: pea soup\nflag: false\n"));
  await paste(page, folder, "Python", async (prints) => {
    await prints("config: pea soup\nflag: False\n");
    await inspectEveryLook(page, "first-steps", /^The program “app\S*” has the current value/);
  });

  await page.see("add members, create a key for prod");
  await page.goto(page.url().split("#")[0]);
  await page.getByRole("heading", { name: "cafe", level: 1 }).waitFor();
  assert.equal(await page.getByText("First steps").count(), 0);
}

module.exports = {
  async first_steps_lead_to_an_application_that_has_the_value() {
    const { url, password, binary } = JSON.parse(process.env.PAGE_INIT);
    const folder = fs.mkdtempSync(path.join(os.tmpdir(), "first-steps-"));
    fs.symlinkSync(path.resolve(ROOT, binary), path.join(folder, "confman"));
    fs.mkdirSync(path.join(folder, "node_modules"));
    fs.symlinkSync(path.join(ROOT, "sdk/node"), path.join(folder, "node_modules/confman-sdk"));
    const page = await open("", { ignoreHTTPSErrors: true }, url);
    try {
      await follow(page, folder, password);
    } finally {
      fs.rmSync(folder, { recursive: true });
    }
    await close(page);
  },
};
