// Ten thousand of what is listed.
const assert = require("node:assert");
const browser = require("./browser.js");
const { BASE, accessible, api, close, open, put, row, rows, until, becomes } = browser;

const base64 = (text) => Buffer.from(text).toString("base64");

// [[key, value]...], by etcd's JSON door: 100 in a transaction.
async function putAll(pairs) {
  for (let i = 0; i < pairs.length; i += 100) {
    const success = pairs
      .slice(i, i + 100)
      .map(([k, v]) => ({ requestPut: { key: base64(k), value: base64(v) } }));
    const body = JSON.stringify({ success });
    assert.ok((await fetch(`${BASE}/v3/kv/txn`, { method: "POST", body })).ok);
  }
}

module.exports = {
  async ten_thousand_keys() {
    const keys = Array.from(
      { length: 10000 },
      (_, i) => `many/group-${i % 40}/config-${String(i).padStart(5, "0")}`,
    );
    await putAll(keys.map((k) => [`confman/config/default/${k}`, `value of ${k}`]));
    const page = await open("#/configs");
    await page.evaluate(() => {
      window.long = []; // what kept the page from answering for more than 50 ms
      new PerformanceObserver((l) =>
        window.long.push(...l.getEntries().map((x) => x.duration)),
      ).observe({ type: "longtask", buffered: true });
    });
    await page.hit("Read all");
    await page.see(/^All 10,\d{3}$/);
    assert.ok((await rows(page).count()) < 60, "only what is seen is in the document");
    const reading = await page.evaluate(() => window.long.splice(0));
    // how long frames take while the whole list rolls by
    const frames = await page.evaluate(
      () =>
        new Promise((done) => {
          const list = document.querySelector(".grid");
          const late = [];
          window.mostRows = 0;
          requestAnimationFrame(function step() {
            const began = performance.now();
            list.scrollTop = (late.length / 120) * list.scrollHeight;
            list.dispatchEvent(new Event("scroll"));
            requestAnimationFrame(() => {
              list.getBoundingClientRect();
              late.push(performance.now() - began);
              const shown = document.querySelectorAll(".list .row").length;
              window.mostRows = Math.max(window.mostRows, shown);
              if (late.length < 120) step();
              else done(late.sort((a, b) => a - b));
            });
          });
        }),
    );
    console.log(
      `10,000 keys, 120 scrolled frames: half within ${frames[60].toFixed(0)} ms, ` +
        `the slowest ${frames[119].toFixed(0)} ms`,
    );
    const worst = (list) => Math.max(0, ...list).toFixed(0);
    const scrolling = await page.evaluate(() => window.long.splice(0));
    console.log(
      `long tasks: ${reading.length} while reading them (the longest ${worst(reading)} ms), ` +
        `${scrolling.length} of 120 frames (${worst(scrolling)} ms)`,
    );
    const mostRows = await page.evaluate(() => window.mostRows);
    assert.ok(mostRows > 0 && mostRows < 60, `${mostRows} rows in the document while scrolling`);
    const searched = await page.evaluate(() => {
      const box = document.querySelector("input[type=search]");
      const began = performance.now();
      box.value = "config-09999";
      box.dispatchEvent(new Event("input"));
      return performance.now() - began;
    });
    console.log(`search in them: ${searched.toFixed(0)} ms`);
    await row(page, "config-09999").waitFor();
    await becomes(() => rows(page).count(), 1);
    await page.getByRole("searchbox").fill("value of many/group-7/config-00007");
    await row(page, "config-00007").waitFor();
    await accessible(page);
    await close(page);
  },

  async a_long_grid_reads_only_what_it_needs() {
    const name = (i) => `long/${i < 19000 ? "a" : "z"}/${100000 + i}`;
    await putAll(Array.from({ length: 20000 }, (_, i) => [`confman/config/long/${name(i)}`, "x"]));
    await api("PUT", "environments/long-2", {});
    await put(name(19998), "own", "string", "long-2");
    const page = await open("#/drafts");
    let asked = 0;
    page.on("request", (r) => {
      const { pathname, searchParams } = new URL(r.url());
      if (pathname === "/v1/config" && searchParams.get("environment") === "long")
        asked += Number(searchParams.get("limit"));
    });
    await page.visit("#/configs?show=long/long-2");
    await page.see("The first 2,200 configs are listed.");
    assert.strictEqual(asked, 2200);
    // The next page is read at the old revision, and must not take these changes back.
    await api("DELETE", `config/${name(2200)}?environment=long`);
    await put(name(2201), "newer", "string", "long");
    await put(name(2199), "seen", "string", "long");
    await page.getByRole("grid").press("End");
    await row(page, name(2199)).getByText("seen").waitFor();
    await page.see("The first 4,199 configs are listed.");
    await page.keys("j");
    await page.locator(`[data-id="${name(2201)}"]:has(.cursor)`).getByText("newer").waitFor();
    await page.visit(`#/configs?show=long/long-2&environment=long&key=${name(18000)}`);
    await page.see("in long, version 1");
    await page.visit("#/configs?show=long/long-2&prefix=long/z/");
    await page.see("All 1,000");
    assert.ok(asked < 7000, `${asked} configs were asked for`);
    await page.visit("#/configs?show=long/long-2&sort=-1");
    await becomes(() => rows(page).first().getAttribute("data-id"), name(19999));
    await page.see("All 19,999");
    await close(page);
  },

  async a_search_looks_beyond_what_is_listed() {
    await putAll(
      Array.from({ length: 50100 }, (_, i) => [`confman/config/huge/${100000 + i}`, "x"]),
    );
    const page = await open("#/configs?show=huge");
    await page.see("The first 2,200 configs are listed.");
    await page.getByRole("searchbox").fill("150099");
    await row(page, "150099").waitFor();
    await page.visit("#/configs?show=default&find=150099");
    await page.see("Searched in default.");
    await page.hit("Search everywhere");
    await row(page, "150099").waitFor();
    await close(page);
  },

  async ten_thousand_flags() {
    const flag = { state: "ENABLED", variants: { on: true, off: false }, defaultVariant: "off" };
    const names = Array.from({ length: 10000 }, (_, i) => `many-${String(i).padStart(5, "0")}`);
    const made = await fetch(`${BASE}/v1/environments/crowded`, {
      method: "PUT",
      headers: { "content-type": "application/json" },
      body: "{}",
    });
    assert.ok(made.ok);
    await putAll(names.map((n) => [`confman/flag/crowded/${n}`, JSON.stringify(flag)]));
    const began = Date.now();
    const page = await open("#/flags?show=crowded");
    await until(page, () => document.querySelector("main").textContent.includes("10,000"));
    const read_ms = Date.now() - began;
    assert.ok((await rows(page).count()) < 60, "only what is seen is in the document");
    const searched = await page.evaluate(() => {
      const box = document.querySelector("input[type=search]");
      const from = performance.now();
      box.value = "many-09999";
      box.dispatchEvent(new Event("input"));
      return performance.now() - from;
    });
    console.log(`10,000 flags: read in ${read_ms} ms, searched in ${searched.toFixed(0)} ms`);
    await row(page, "many-09999").waitFor();
    await becomes(() => rows(page).count(), 1);
    await close(page);
  },
};
