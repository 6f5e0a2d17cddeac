// A page that has been open for a while must not show old data or undo the changes of others.
const assert = require("node:assert");
const { api, becomes, close, open, row } = require("./browser.js");

module.exports = {
  async stale_roles_are_not_granted_again() {
    const roles = ["stale-a", "stale-b", "stale-c"];
    for (const name of roles) await api("PUT", `roles/${name}`, {});
    for (const path of ["users/stale", "service-accounts/stale"]) {
      await api("PUT", path, { roles: ["stale-a"] });
      const page = await open("#/access");
      await page.hit("Roles of stale");
      await api("PUT", path, { roles: ["stale-b"] });
      await page.hit("stale-c", "checkbox");
      await page.hit("Save");
      await page.see("are saved");
      assert.deepStrictEqual((await api("GET", path)).roles, ["stale-b", "stale-c"]);
      await close(page);
      await api("DELETE", path);
    }
    for (const name of roles) await api("DELETE", `roles/${name}`);
  },

  async stale_policies_are_not_saved() {
    const path = "vault/sys/policies/acl/stale";
    const store = (verb) => api("PUT", path, { policy: `path "a" { capabilities = ["${verb}"] }` });
    await store("read");
    const page = await open("#/vault");
    await page.hit("Edit stale");
    await page.field("Rules").waitFor();
    await store("list");
    await page.hit("Save");
    await page.see("Somebody changed this policy meanwhile.");
    await api("DELETE", path);
    await close(page);
  },

  async stale_edits_are_pointed_out() {
    for (const [path, hash, label, warning] of [
      ["guards/stale/", "rules?kind=guard&key=stale/", "Approvals needed", "while you were"],
      ["keys/stale", "keys?key=stale", "Value", "It has changed since"],
    ]) {
      await api("PUT", path, { approvals: 1 });
      const page = await open(`#/${hash}`);
      await page.enter(label, "2");
      await api("PUT", path, { approvals: 3 });
      await page.reload();
      await page.hit("Review");
      await page.see(warning);
      await close(page);
      await api("DELETE", path);
    }
  },

  async stale_lists_resume_after_a_reconnection() {
    const page = await open("icon.svg");
    const answers = [];
    await page.routeWebSocket(/subscribe/, (socket) => {
      socket.connectToServer().onMessage((text) => {
        socket.send(text);
        const { type } = JSON.parse(text);
        if (/subscribed|error/.test(type) && answers.push(type) === 1) socket.close();
      });
    });
    await page.goto(page.url().replace("icon.svg", "#/drafts"));
    await becomes(() => answers, ["subscribed", "subscribed"]);
    const changes = [{ key: "stale", value: 1 }];
    const { id } = await api("POST", "drafts", { title: "After the break", changes });
    await row(page, "After the break").waitFor();
    await close(page);
    await api("DELETE", `drafts/${id}`);
  },
};
