// The search across views, the filters of each view, and the manual.
const assert = require("node:assert");
const { BASE, accessible, api, becomes, close, inspectEveryLook } = require("./browser.js");
const { open, openShop, put, row, rows } = require("./browser.js");

const OFF = { variants: { on: true, off: false }, defaultVariant: "off" };
const MARKUP = "<img src=x>";
const names = (page) => rows(page).locator(".name").allTextContents();
const register = (service, host, more) =>
  api("POST", "register", { service, host, port: 80, ttl_s: 3600, ...more });

module.exports = {
  async search_finds_every_kind() {
    await put(`quince/${encodeURIComponent(MARKUP)}`, 1);
    await api("PUT", "flags/pear", { ...OFF, description: `${MARKUP} Quince jam` });
    const { instance_id } = await register("plum", "127.0.0.9", { ns: "farm", tags: ["quince"] });
    const page = await open("#/overview");
    await page.see("Recent changes");
    await page.keys("Control+k");
    await page.getByRole("searchbox").and(page.locator(":focus")).fill("earlier");
    await page.keys("Control+k");
    await page.keyboard.insertText("QUINCE");
    await becomes(() => names(page), [`quince/${MARKUP}`, "pear", "plum"]);
    await page.see(`${MARKUP} Quince jam`);
    assert.strictEqual(await page.locator("main img").count(), 0);
    await page.hit("Services 1");
    await becomes(() => names(page), ["plum"]);
    await row(page, "plum").click();
    await page.see("in namespace farm");
    await page.see("127.0.0.9:80");
    await close(page);
    await api("POST", "deregister", { instance_id });
  },

  async search_of_services_covers_all_namespaces() {
    const all = [
      await register("kiln", "127.0.0.10", { ns: "works", tags: ["hot"] }),
      await register("mill", "127.0.0.11", { ns: "works", tags: ["north"] }),
      await register("mill", "127.0.0.12", { ns: "works", tags: ["south", "h"] }),
    ];
    await api("POST", "heartbeat", { instance_id: all[0].instance_id, status: "critical" });
    const page = await open("#/overview");
    await page.see("kiln in works is down");
    await page.visit("#/services?namespace=works");
    await becomes(() => names(page), ["kiln", "mill"]);
    await page.enter("Search names, tags, addresses", "south");
    await becomes(() => names(page), ["mill"]);
    await row(page, "mill").getByRole("link").click();
    await page.enter("Filter by address, tag, zone or state", "0.0.11");
    await page.see("1 of 2 instances");
    for (const [terms, n] of [
      ["0.0.11 south", 0],
      ["0.0.12  SOUTH", 1],
      ["th 0.0.1", 2],
      ["h south", 1],
      ["h north", 0],
    ]) {
      await page.enter("Filter by address, tag, zone or state", terms);
      await page.see(`${n} of 2 instances`);
    }
    await accessible(page);
    await close(page);
    for (const { instance_id } of all) await api("POST", "deregister", { instance_id });
  },

  async search_of_flags_by_owner_and_tag() {
    const needing = (flag) => ({ percentage: 10, prerequisites: [{ flag, variant: "on" }] });
    await api("PUT", "flags/tagged-base", { enabled: false });
    await api("PUT", "flags/tagged-middle", needing("tagged-base"));
    await api("PUT", "flags/tagged-top", { ...needing("tagged-middle"), metadata: { n: 1 } });
    const page = await open("#/flag?environment=default&name=tagged-top");
    await page.see("Nobody meets the prerequisite tagged-middle in default");
    await page.enter("Description", "The top one");
    await page.enter("Owner", "growth");
    await page.enter("Tags", "web,q3, web");
    await page.publish();
    await page.see("published as version 2");
    const { description, metadata } = (await api("GET", "flags/tagged-top")).definition;
    assert.strictEqual(description, "The top one");
    assert.deepStrictEqual(metadata, { n: 1, owner: "growth", tags: "web, q3" });
    await page.visit("#/flags?show=default&find=tagged-");
    await row(page, "tagged-top").getByText("blocked by tagged-middle").waitFor();
    const { prerequisites } = needing("tagged-base");
    await api("PUT", "flags/tagged-on", { ...OFF, defaultVariant: "on", prerequisites });
    await row(page, "tagged-on").getByText("everyone gets on").waitFor();
    await page.choose("Tag", "q3");
    await becomes(() => names(page), ["tagged-top"]);
    await api("PUT", "flags/tagged-base", { enabled: true });
    await row(page, "tagged-top").getByText("10%").waitFor();
    await page.choose("Tag", "Any tag");
    await page.hit("New flag");
    await page.enter("Name", "tagged-new");
    await page.enter("Owner", "risk");
    await page.hit("Create");
    await page.getByRole("heading", { level: 1, name: "tagged-new" }).waitFor();
    await page.visit("#/flags?show=default&owner=risk");
    await becomes(() => names(page), ["tagged-new"]);
    await close(page);
  },

  async views_list_secrets_and_filter_the_timeline() {
    const page = await openShop("root", "#/secrets?find=db/m");
    await becomes(() => names(page), ["db/main"]);
    const cells = await rows(page).getByRole("gridcell").allTextContents();
    assert.deepStrictEqual([cells[1], cells[3]], ["2", "root"]);
    await page.setViewportSize({ width: 390, height: 800 });
    await page.getByRole("columnheader", { name: "Author" }).waitFor({ state: "hidden" });
    await row(page, "db/main")
      .getByText(/^version 2, .* ago, by root$/)
      .waitFor();
    // A long path needs the whole width.
    assert.deepStrictEqual(await page.getByRole("columnheader").allTextContents(), ["Path"]);
    await page.visit("#/timeline");
    await page.see("20 → 5");
    await page.choose("Kind", "secret");
    await row(page, "20 → 5").waitFor({ state: "detached" });
    await page.see("Secret secret/mail/smtp was created");
    await close(page);
  },

  async manual_has_working_links() {
    const page = await open("#/flags");
    await page.goto(await page.getByRole("link", { name: "Manual" }).evaluate((x) => x.href));
    await page.getByRole("heading", { level: 1, name: /flags/i }).waitFor();
    await inspectEveryLook(page, "manual", "On this page");
    const pages = await (await fetch(`${BASE}/ui/docs/contents.json`)).json();
    const sections = await (await fetch(`${BASE}/ui/docs/sections.json`)).json();
    const views = await (await fetch(`${BASE}/ui/views.js`)).text();
    const anchors = new Set(),
      links = views.match(/[\w/-]+\.md[^"]*/g).map((x) => ["views.js", x]);
    links.push(...sections.map((x) => ["the search", `${x.path}#${x.anchor}`]));
    for (const { path } of pages) {
      await page.goto(`${BASE}/ui/manual.html?page=${path}`);
      await page.locator("main h1[id]").first().waitFor();
      const found = await page.locator("main").evaluate(async (main) => ({
        ids: [...main.querySelectorAll("[id]")].map((x) => `#${x.id}`),
        links: [...main.querySelectorAll("a[href^='?']")].map((x) => x.search.slice(6) + x.hash),
        images: await Promise.all([...main.querySelectorAll("img")].map((x) => x.decode())),
      }));
      for (const id of ["", ...found.ids]) anchors.add(path + id);
      links.push(...found.links.map((x) => [path, x]));
    }
    assert.deepStrictEqual(
      links.filter(([, to]) => !anchors.has(to)),
      [],
    );
    await page.goto(`${BASE}/ui/manual.html?page=start/start.md`);
    await page.see("CI does not run this block.");
    await page.goto(`${BASE}/ui/manual.html?page=../../v1/config`);
    await page.see("The manual has no page");
    await page.route("**/docs/README.md", (route) =>
      route.fulfill({ body: `# Title\n${MARKUP} [a](javascript:void(0)) [b](data:image/png;x)` }),
    );
    await page.hit("confman manual", "link");
    await page.see(MARKUP);
    assert.strictEqual(await page.locator("main :is(a, img)").count(), 0);
    await close(page);
  },
};
