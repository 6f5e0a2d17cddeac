// Root stores and unsets a setting, which an owner cannot even read.
const { close, openShop } = require("./browser.js");

module.exports = {
  async views_store_and_unset_a_setting() {
    const root = await openShop("root", "#/settings");
    await root.see("data-dir");
    await root.hit("Store a setting");
    await root.choose("Setting", "rollouts-keep");
    await root.enter("Value", "many");
    await root.hit("Store for all members");
    await root.locator("dialog .problem", { hasText: "must be a number" }).waitFor();
    await root.enter("Value", "987");
    await root.enter("Reason", "<b>fewer</b>");
    await root.hit("Store for all members");
    await root.see("Every member uses the new rollouts-keep.");
    await root.see("<b>fewer</b>");
    await root.hit("Unset rollouts-keep");
    await root.hit("Unset");
    await root.see("Every member uses its own rollouts-keep.");
    await close(root);

    const owner = await openShop("owner", "#/settings");
    await owner.see("You cannot read the settings");
    await close(owner);
  },
};
