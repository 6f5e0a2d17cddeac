// Certificates and their CA, on the server of certifying.py. The second test follows the first.
const assert = require("node:assert");
const { becomes, close, inspectEveryLook, open, row } = require("./browser.js");

const server = () => JSON.parse(process.env.PAGE_PKI);

async function openAs(user, hash) {
  const page = await open(hash, { locale: "en-GB" }, server().url);
  await page.signIn(user, "pw");
  return page;
}

async function asApplication(method, path, body) {
  const answer = await fetch(`${server().url}/v1/${path}`, {
    method,
    body: JSON.stringify(body),
    headers: {
      authorization: `Bearer ${server().key}`,
      "content-type": "application/json",
      "x-confman-client": "api; instance=api-1",
    },
  });
  const text = await answer.text();
  assert.ok(answer.ok, text);
  return text && JSON.parse(text);
}

const offers = (page, name) => page.getByRole("button", { name }).count();

module.exports = {
  async certificates_root_creates_a_ca_and_allows_names() {
    const page = await openAs("root", "#/certificates");
    await page.hit("New CA");
    await page.enter("Name", "internal");
    await page.hit("Create");
    for (const environment of ["dev", "prod"]) {
      await page.hit("Allow names…");
      await page.choose("Environment", environment);
      await page.enter("Names", "*.shop.svc");
      await page.choose("Longest lifetime", "30 days");
      await page.hit("Allow");
      await page.see(`The names of shop in ${environment} are saved.`);
    }
    await page.hit("Withdraw the names of shop in dev");
    await page.hit("Withdraw");
    await page.locator("tr", { hasText: "dev" }).waitFor({ state: "detached" });
    await page.hit("Edit the names of shop in prod");
    await page.enter("IP addresses", "10.0.0.0/8");
    await inspectEveryLook(page, "certificates-grant", "Longest lifetime");
    await page.hit("Allow");
    await page.see("*.shop.svc, 10.0.0.0/8");
    await page.see("7 days, at most 30 days");
    await close(page);
  },

  async certificates_an_outdated_one_is_found_and_revoked() {
    const old = await asApplication("POST", "certificates", { csr: server().csr });
    await asApplication("PUT", "certificates/served", { certificate: old.certificate });
    // Of two certificates that are issued in the same second, neither is the newer one.
    await becomes(() => Date.now() >= Date.parse(old.issued_at) + 1000, true);
    await asApplication("POST", "certificates", { csr: server().csr });

    const owner = await openAs("shop-owner", "#/project?project=shop");
    await owner.locator(".project-tabs").getByRole("link", { name: "Certificates" }).click();
    await owner.see("1 outdated but still served");
    const link = await owner.getByRole("link", { name: "Trust bundle" }).getAttribute("href");
    assert.strictEqual(await (await fetch(server().url + link)).text(), old.trust);
    assert.strictEqual(await offers(owner, /New CA|Allow|Withdraw|Edit/), 0);
    await owner.locator(".list .row").first().getByText("api.shop.svc").click();
    await owner.see(old.serial);
    await owner.hit("Revoke…");
    await owner.see(/It is served by .*api-1/);
    await owner.hit("Revoke");
    await owner.locator(".drawer dt", { hasText: "Revoked" }).waitFor();
    await inspectEveryLook(owner, "certificate", "Still served by");
    await close(owner);

    const viewer = await openAs("shop-viewer", "#/certificates?project=shop");
    await inspectEveryLook(viewer, "certificates", "legacy.example.com");
    await row(viewer, "api.shop.svc").getByText("Current").click();
    await viewer.see("No TLS health check or confman run sees it.");
    assert.strictEqual(await offers(viewer, "Revoke"), 0);
    await row(viewer, "legacy.example.com").getByText("Current").click();
    await viewer.see(/img src=x/);
    await viewer.locator(".drawer .rows a").click();
    await viewer.see("in namespace default");
    await inspectEveryLook(viewer, "service-certificate", "abcdef");
    await close(viewer);
  },
};
