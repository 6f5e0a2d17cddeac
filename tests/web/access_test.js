// The audit log, signing in, users and roles.
const assert = require("node:assert");
const fs = require("node:fs");
const { accessible, api, close, open, openShop, put, row, becomes } = require("./browser.js");

module.exports = {
  async audit_is_searched_and_kept() {
    await assert.rejects(api("POST", "txn", { changes: [{ kind: "unknown" }] }));
    await put("audited/one", 1);
    await put("audited/two", 2);
    const page = await open("#/audit"),
      lines = page.locator("tbody tr");
    await page.see("anonymous set config audited/two in default");
    await lines.filter({ hasText: "POST /v1/txn" }).first().waitFor();
    const asked = page.waitForResponse((r) => r.url().includes("previews=true") && r.ok());
    await page.getByLabel("Show previews").check();
    await asked;
    await page.getByRole("searchbox").fill("config audited/o");
    await lines.filter({ hasText: "audited/two" }).waitFor({ state: "detached" });
    await becomes(() => lines.count(), 1);
    const [file] = await Promise.all([page.waitForEvent("download"), page.hit("Export")]);
    assert.deepStrictEqual(JSON.parse(fs.readFileSync(await file.path(), "utf8")).put, [
      "confman/config/default/audited/one",
    ]);
    await page.enter("User", "nobody at all");
    await page.see("No line matches");
    await close(page);
  },

  async signing_in_at_an_issuer() {
    const page = await open("#/configs", {}, process.env.PAGE_OIDC);
    await page.hit(/Sign in at 127/);
    await page.see("oidc:ann: sign out");
    assert.ok(page.url().endsWith("/ui/#/configs"), page.url());
    await page.hit("New config");
    await page.enter("Key", "app/mine");
    await page.hit("Create");
    await row(page, "app/mine").waitFor();
    await page.hit("oidc:ann: sign out");
    await page.waitForURL(/\/realm\/logout\?/); // the issuer ends its own session, too
    page.wrong = page.wrong.filter((m) => !/^asked /.test(m));
    await close(page);
  },

  async views_list_the_part_that_a_user_may_read() {
    const root = await openShop("root", "#/quotas");
    const write = async (method, path, body) => {
      const url = `${process.env.PAGE_SHOP}/v1/${path}`;
      const answer = await root.evaluate(
        async ([to, options]) => (await fetch(to, options)).status,
        [
          url,
          { method, body: JSON.stringify(body), headers: { "content-type": "application/json" } },
        ],
      );
      assert.ok(answer < 300, `${path}: ${answer}`);
    };
    await write("PUT", "roles/part", {
      grants: [
        { environment: "default", prefix: "shop/", verbs: ["read"] },
        { environment: "default", prefix: "shop-", verbs: ["read"] },
        { namespace: "secret", prefix: "db/", verbs: ["reveal"] },
      ],
    });
    await write("PUT", "users/part", { roles: ["part"] });
    await write("POST", "users/part?action=password", { password: "demo" });
    const page = await openShop("part", "#/secrets");
    await row(page, "db/main").waitFor();
    await page.see("This list is partial");
    assert.strictEqual(await row(page, "mail/smtp").count(), 0);
    for (const [view, name, path, body] of [
      ["configs", "shop/live", "config", { value: 1 }],
      ["flags", "shop-live", "flags", { enabled: true }],
    ]) {
      await page.visit(`#/${view}`);
      await page.see("you can read only part of default");
      await write("PUT", `${path}/${name}`, body);
      await row(page, name).waitFor();
      assert.strictEqual(await page.getByText("Live updates are interrupted").count(), 0);
    }
    await page.visit("#/services");
    await page.see("No services that you can read");
    await write("PUT", "roles/part", {
      grants: [{ environment: "default", prefix: "shop/", verbs: ["read"] }],
      permissions: [{ prefix: "confman/draft", right: "readwrite" }],
    });
    await page.visit("#/configs?key=shop/live&environment=default");
    await page.reload();
    await page.enter("Value", "2");
    await page.hit("Review");
    await page.see("Propose it for approval instead.");
    await page.see("It passes all checks.");
    await close(page);
    await close(root);
  },

  async roles_show_every_permission() {
    await api("PUT", "roles/mixed", {
      grants: [
        { environment: "dev", prefix: "a/", verbs: ["write", "approve", "admin"] },
        { namespace: "secret", prefix: "a/", verbs: ["reveal"] },
        { services: "default", prefix: "", verbs: ["write"] },
      ],
      permissions: [{ prefix: "confman/secret/", right: "readwrite" }],
    });
    const page = await open("#/access");
    const chips = page.getByRole("row", { name: "mixed" }).locator(".chip", { hasText: /^key/ });
    // What a grant includes is not listed again.
    await page.see("a/… in dev: read, write, approve, admin");
    await becomes(() => chips.allTextContents(), ["keys confman/secret/…: read, write"]);
    await page.hit(/^Remove a\/… in secret/);
    await page.see("keeps this right through a wider permission");
    await api("PUT", "roles/mixed", {
      grants: [{ environment: "dev", prefix: "a/", verbs: ["read"] }],
      permissions: [
        { prefix: "confman/draft/", right: "readwrite" },
        { key: "confman/flagset/dev", right: "readwrite" },
      ],
    });
    await page.reload();
    const drafts = "keys confman/draft/…: read, write";
    await becomes(() => chips.allTextContents(), [drafts, "key confman/flagset/dev: read, write"]);
    // The grant keeps its right to read the segments.
    await page.hit(/^Remove key confman\/flagset/);
    await becomes(() => chips.allTextContents(), [drafts]);
    const { permissions } = await api("GET", "roles/mixed?ranges=true");
    assert.strictEqual(permissions.find((p) => p.key === "confman/flagset/dev").right, "read");
    await api("DELETE", "roles/mixed");
    await close(page);
  },

  async views_follow_a_permission_on_all_keys() {
    const page = await openShop("root", "#/keys");
    const permissions = [{ right: "readwrite", key: "\0", range_end: "\0" }];
    const roles = [{ name: "all", grants: [], permissions }];
    await page.route("**/v1/me", (route) =>
      route.fulfill({ json: { user: "eve", authentication: true, admin: false, roles } }),
    );
    await page.evaluate(() => dispatchEvent(new Event("focus")));
    await page.see("eve: sign out");
    await page.visit("#/configs");
    await page.see("New config");
    await close(page);
  },

  async views_leave_no_values_in_the_browser_after_signing_out() {
    const page = await openShop("root", "#/configs");
    const stored = () => page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
    await page.hit("New config");
    await page.enter("Key", "private/key");
    await page.hit("Cancel");
    await page.evaluate(() => sessionStorage.setItem("confman.trial", '{"email":"private"}'));
    assert.match(await stored(), /private\/key/);
    await page.hit("root: sign out");
    await page.hit("Discard and sign out");
    await page.getByRole("dialog", { name: "Sign in" }).waitFor();
    assert.doesNotMatch(await stored(), /private/);
    assert.match(await stored(), /confman\.theme/);
    await close(page);
  },

  async views_show_no_false_problem_after_signing_in() {
    const page = await openShop("root", "#/overview");
    await page.see("Reads and writes work.");
    await page.evaluate(() => {
      window.shown = "";
      const record = () => (window.shown += document.body.textContent);
      new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
    });
    await page.hit("root: sign out");
    await page.see("You are signed out");
    await page.signIn("root", "demo");
    await page.see("Reads and writes work.");
    assert.strictEqual(await page.getByText("The timeline cannot be read").count(), 0);
    assert.ok(!/does not answer|is unknown/.test(await page.evaluate(() => window.shown)));
    await close(page);
  },

  async users_roles_and_an_ended_session() {
    await put("shop/limit", 100);
    await put("live/value", "not for ann");
    const page = await open("#/access");
    await page.hit("New user");
    await page.enter("Name", "ann");
    await page.enter("Password", "secret-ann");
    await page.hit("Create");
    await page.hit("New role");
    await page.enter("Name", "shop");
    await page.hit("Create");
    await page.hit("Add permissions to shop");
    await page.locator("dialog[open]").waitFor(); // the page behind it has such a field too
    await page.choose("Environment", "default");
    await page.enter("Prefix", "shop/");
    await page.choose("Permissions", "Read and change");
    await accessible(page);
    await page.hit("Add");
    await page.hit(/^Remove shop\/… in default/);
    await page.getByText("shop/… in default").waitFor({ state: "detached" });
    await page.hit("Undo");
    await page.see("shop/… in default");
    await page.hit("Roles of ann");
    await page.hit("shop", "checkbox");
    await page.hit("Save");
    await page.hit("Disable user ann");
    await page.hit("Disable");
    await page.see("The user ann is disabled.");
    await page.hit("Enable user ann");
    await page.hit("Enable");
    await page.see("The user ann is enabled.");
    await page.hit("Turn on…");
    await page.enter("New password for root", "secret-root");
    await page.hit("Turn on");
    await page.see("You are root.");
    await page.hit("root: sign out");
    await page.signIn("root", "wrong");
    await page.see("The user or password is wrong.");
    await accessible(page);
    await page.signIn("root", "secret-root");
    await page.see("You are root.");

    // A tab in the background keeps its session in use.
    await page.clock.install();
    await page.reload();
    await page.see("You are root.");
    await Promise.all([
      page.waitForResponse((r) => r.url().endsWith("/v1/me") && r.ok()),
      page.clock.fastForward(31000),
    ]);

    // When the session ends, the page asks again and goes on with what was typed.
    await page.visit("#/configs?show=default&key=shop/limit");
    await page.enter("Value", "101");
    await page.hit("Review");
    await page.see("It passes all checks.");
    const cookies = await page.context().cookies();
    assert.ok(
      cookies.some((c) => c.name === "confman_session" && c.httpOnly && c.sameSite === "Strict"),
    );
    const publish = await page
      .locator("dialog[open]")
      .getByRole("button", { name: "Publish", exact: true, disabled: false })
      .elementHandle();
    await page.context().addCookies(cookies.map((c) => ({ ...c, value: "aaaaaaaaaaaaaaaa.1" })));
    // A background read may notice first, and cover the button with the sign-in dialog.
    await publish.evaluate((button) => button.click());
    await page.see("Your session has ended.");
    await page.signIn("root", "secret-root");
    await page.see("shop/limit is published");

    // After the session has ended, the side bar offers to sign in instead of to sign out.
    await page.context().clearCookies();
    const offer = page.locator(".side button", { hasText: "Sign in" });
    await offer.waitFor();
    // A background read may have opened the sign-in dialog, which covers the button.
    await offer.evaluate((button) => button.click());
    await page.signIn("root", "secret-root");

    await page.hit("root: sign out");
    await page.signIn("ann", "secret-ann");
    await row(page, "shop/limit").waitFor();
    assert.strictEqual(await row(page, "live/value").count(), 0);
    const offered = (name) => page.getByRole("link", { name, exact: true }).count();
    assert.deepStrictEqual(
      await Promise.all(["Configs", "Quotas and rates", "Audit", "Users and roles"].map(offered)),
      [1, 0, 0, 1],
    );
    await page.getByRole("link", { name: "Users and roles", exact: true }).click();
    await page.see("Check a permission");
    await close(page);
  },
};
