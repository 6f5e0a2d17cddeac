// Root registers an issuer, and an owner binds one of its subjects to a key.
const assert = require("node:assert");
const crypto = require("node:crypto");
const { becomes, close, openShop } = require("./browser.js");

const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

module.exports = {
  async project_keys_are_bound_to_an_issuers_tokens() {
    const { publicKey, privateKey } = crypto.generateKeyPairSync("ed25519");
    const claims = { iss: "pods", sub: "<web>", aud: "confman/checkout", exp: 4e9 };
    const signed = `${encode({ alg: "EdDSA" })}.${encode(claims)}`;
    const signature = crypto.sign(null, Buffer.from(signed), privateKey).toString("base64url");
    const headers = { authorization: `Bearer ${signed}.${signature}` };
    const status = async () => (await fetch(`${process.env.PAGE_SHOP}/v1/me`, { headers })).status;

    const root = await openShop("root", "#/access");
    await root.hit("New issuer");
    await root.enter("Name", "k8s");
    await root.enter("URL", "pods");
    await root.enter("Fixed keys", "{}");
    await root.hit("Register");
    await root.locator("dialog .problem", { hasText: "malformed" }).waitFor();
    await root.enter("Fixed keys", JSON.stringify({ keys: [publicKey.export({ format: "jwk" })] }));
    await root.hit("Register");
    await root.see("confman/PROJECT");

    const page = await openShop("owner", "#/project?project=checkout");
    await page.hit("New key");
    await page.choose("For", "staging");
    await page.choose("Credential", "Tokens of k8s");
    await page.see("The tokens need the audience confman/checkout.");
    await page.enter("Subject", "<web>");
    await page.enter("Name", "pod");
    await page.hit("Create key");
    await page.see("application in staging, for <web> of k8s");
    assert.strictEqual(await page.getByRole("button", { name: "Rotate the key pod" }).count(), 0);
    assert.strictEqual(await status(), 200);

    await root.hit("Remove the issuer k8s");
    await root.hit("Remove");
    await becomes(status, 401);
    await page.hit("Remove the key pod");
    await page.hit("Remove");
    await page.see("The key pod is removed.");
    await close(page);
    await close(root);
  },
};
