// The view of sinks, from the keys that a runner writes.
const { BASE, accessible, close, open } = require("./browser.js");

const etcd = (verb, key, value) =>
  fetch(`${BASE}/v3/kv/${verb}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ key: btoa(`confman/sink/${key}`), value: value && btoa(value) }),
  });

module.exports = {
  async a_sink_fails_stops_and_is_forgotten() {
    const status = { state: "failing", revision: 1, target: "redis://a", error: "<b>full</b>" };
    await etcd("put", "cache/status", JSON.stringify(status));
    await etcd("put", "cache/runner", "n1");
    const page = await open("#/sinks");
    await page.getByRole("row", { name: /cache.*Failing.*<b>full<\/b>.*n1/ }).waitFor();
    await accessible(page);
    await etcd("put", "cache/status", JSON.stringify({ ...status, error: "", extra: 2 }));
    await page.getByText("2 keys only at the target").waitFor();
    await page.getByRole("button", { name: "Verify cache" }).click();
    await page.getByRole("dialog").getByText("confman sink verify cache").waitFor();
    await page.keyboard.press("Escape");
    await etcd("deleterange", "cache/runner");
    await page.getByRole("button", { name: "Forget cache" }).click();
    await page.getByRole("dialog").getByRole("button", { name: "Forget" }).click();
    await page.getByText("No sinks yet").waitFor();
    await close(page);
  },
};
