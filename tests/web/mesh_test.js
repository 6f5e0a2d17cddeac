// The mesh on the page: dependencies, a split by slider, a rejection beside its config.
const assert = require("node:assert");
const { once } = require("node:events");
const http2 = require("node:http2");
const { accessible, api, close, inspectEveryLook, open } = require("./browser.js");

const CONFIG = "config/mesh/traffic/shop/pay?environment=mesh";
const field = (number, text) => String.fromCharCode(number * 8 + 2, text.length) + text;

// An xDS client that subscribes to the routes of shop/pay and rejects them.
async function reject(link) {
  const stream = link.request({
    ":method": "POST",
    ":path": "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
    "content-type": "application/grpc",
  });
  const url = field(4, "type.googleapis.com/envoy.config.route.v3.RouteConfiguration");
  const send = (more) =>
    stream.write("\0\0\0\0" + field(0, field(3, "shop/pay") + url + more).slice(1), "latin1");
  send(field(2, field(1, "web-1") + field(2, "shop/web")));
  const [response] = await once(stream, "data");
  send(response.toString("latin1").split(url).pop() + field(6, field(2, "<b>too odd</b>")));
}

module.exports = {
  async mesh_says_who_may_call() {
    const key = "config/mesh/callers/shop/pay?environment=mesh";
    await api("PUT", key, { value: { allow: [{ from: ["*"] }] } });
    const page = await open("#/configs");
    // The other tests need a server without a CA or authentication.
    const expiry = "2200-01-01T00:00:00Z";
    const authority = { ttl_s: 3600, issuer_expires_at: expiry, root_expires_at: expiry };
    const json = {
      ...(await api("GET", "mesh")),
      authority: { ...authority, domain: "a.test", revoked: 0, waiting_for: [], regions: [] },
      denies_unlisted: true,
    };
    await page.route(/\/v1\/mesh$/, (route) => route.fulfill({ json }));
    await page.goto(new URL("#/mesh", page.url()).href);
    await page.see("A service without an allow list refuses every caller.");
    await page.see("Allows every caller");
    await accessible(page);
    await api("DELETE", key);
    await close(page);
  },

  async mesh_split_and_rejection() {
    const page = await open("#/mesh");
    await page.see("No Envoy or gRPC client is connected");
    const register = (port) =>
      api("POST", "register", { ns: "shop", service: "pay", port, ttl_s: 0, tags: [`v${port}`] });
    const instances = [await register(1), await register(2)];
    const subsets = { v1: { tag: "v1" }, v2: { tag: "v2" } };
    await api("PUT", CONFIG, { value: { subsets, routes: [{ to: { v1: 100, v2: 0 } }] } });
    await page.hit("Change split");
    await page.getByLabel("Share of v2").fill("25");
    await accessible(page);
    await page.hit("Review");
    await page
      .getByRole("dialog")
      .getByRole("button", { name: /^Publish/ })
      .click();
    await inspectEveryLook(page, "mesh-split", "v2 25%");
    assert.deepEqual((await api("GET", CONFIG)).value.routes, [{ to: { v1: 75, v2: 25 } }]);
    const link = http2.connect(new URL(page.url()).origin);
    try {
      await reject(link);
      await page.locator(".mesh-graph").getByRole("link", { name: "shop/web" }).click();
      await page.see("web-1 rejected version 2 of mesh/traffic/shop/pay");
      await accessible(page);
      await page.hit("Open the config", "link");
      await page.see("in mesh, version 2");
      await page.see("<b>too odd</b>");
    } finally {
      link.destroy();
    }
    await api("DELETE", CONFIG);
    await close(page);
    for (const { instance_id } of instances) await api("POST", "deregister", { instance_id });
  },
};
