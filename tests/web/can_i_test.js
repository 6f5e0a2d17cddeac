// The form that checks a permission.
const { accessible, api, close, open } = require("./browser.js");

module.exports = {
  async a_permission_is_explained() {
    await api("PUT", "guards/explained/", { approvals: 1, refuse_raw: true });
    const page = await open("#/access");
    await page.choose("Verb", "put");
    await page.enter("Resource", "explained/limit");
    await page.hit("Check");
    await page.see('guard "explained/" refuses it');
    await page.see("To proceed: propose the change as a draft");
    await accessible(page);
    await page.choose("Kind", "Secret");
    await page.getByText("To proceed:").waitFor({ state: "detached" });
    await page.hit("Check");
    await page.see("Yes. Authentication is disabled.");
    await api("DELETE", "guards/explained/");
    await close(page);
  },
};
