// A page whose subscription is behind, and refusals that must point at the right field.
const assert = require("node:assert");
const { PICTURES, becomes, close, inspectEveryLook } = require("./browser.js");
const { project, root } = require("./roles.js");

const ON = { variants: { on: true, off: false }, defaultVariant: "off", targeting: { cat: "on" } };

const look = (page, name, text) => (PICTURES ? inspectEveryLook(page, name, text) : page.see(text));

module.exports = {
  async role_copies_of_a_flag_come_from_the_server() {
    const shop = await project("copied");
    const write = (change) =>
      shop.as.developer("POST", "txn?environment=dev", {
        changes: [{ kind: "flag", key: "copied.a", ...change }],
      });
    await write({ value: ON });
    const [dev, staging] = [await shop.app("dev"), await shop.app("staging")];
    const served = async (app) =>
      (await app("POST", "/ofrep/v1/evaluate/flags/copied.a", { context: {} })).value;
    assert.strictEqual(await served(dev), true);

    const hash = "#/flag?project=copied&name=copied.a&environment=dev",
      page = await shop.open("developer", hash);
    let hears = true;
    await page.routeWebSocket(/subscribe/, (socket) =>
      socket
        .connectToServer()
        .onMessage((m) => (hears || JSON.parse(m).type !== "changes") && socket.send(m)),
    );
    await page.reload();

    // An open menu outlasts a redraw.
    await page.menu("Copy to");
    await write({ op: "switch_off" });
    await page.see("Switched off: everyone gets off.");
    assert.ok(await page.getByRole("button", { name: "staging…" }).isVisible());
    await page.keys("Escape");

    // The page shows its own write without the subscription.
    hears = false;
    await page.hit("copied.a in dev", "switch");
    await page.getByRole("switch", { checked: true }).waitFor();

    // The page does not learn of this one, and still must not copy a flag that is on.
    await write({ op: "switch_off" });
    await page.menu("Copy to", "staging…");
    await look(page, "copy", "Applications that evaluate flags get it, but are not counted.");
    assert.strictEqual(await page.getByText("No named client").count(), 0);
    await page.confirm("Publish");
    await page.see("copied.a is copied to staging.");
    assert.deepStrictEqual([await served(dev), await served(staging)], [false, false]);
    await close(page);
  },

  async role_copies_of_names_with_a_space_are_explained() {
    const shop = await project("spaced");
    const page = await shop.open("root", "#/configs?project=spaced&do=new");
    const invalid = (name) => page.field(name).getAttribute("aria-invalid");
    await page.enter("Key", "timeout ");
    await page.hit("Create");
    await look(page, "key", 'Key "spaced/timeout ": the name begins or ends with a space');
    assert.strictEqual(await invalid("Key"), "true");
    assert.notStrictEqual(await invalid("Value"), "true");
    await page.hit("Cancel");

    await page.visit("#/project?project=spaced");
    await page.hit("Add member");
    await page.enter("User", "spaced-vic ");
    await page.hit("Add");
    await look(page, "member", "There is no user spaced-vic. Add one with “New user”");
    await page.hit("New user…", "link");
    await page.hit("Discard");
    await page.getByRole("dialog", { name: "New user" }).waitFor();
    await page.enter("Name", "spaced-vic");
    await page.hit("Create");
    await page.see("The user spaced-vic is created.");
    await page.visit("#/project?project=spaced");
    await page.hit("Add member");
    await page.enter("User", "spaced-vic ");
    await page.hit("Add");
    const members = async () => (await root("GET", "projects/spaced")).members.map((x) => x.user);
    await becomes(async () => (await members()).includes("spaced-vic"), true);
    await close(page);
  },
};
