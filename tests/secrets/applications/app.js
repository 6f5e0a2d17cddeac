// Opens connections to PostgreSQL for ever, and prints each outcome. See ../rotation_load.py.
const { setTimeout: sleep } = require("node:timers/promises");
const { Client } = require("pg");
const { createClient } = require("../../../sdk/node");

const { VAULT_URL, VAULT_POLL_MS } = process.env;
let login, connecting;

async function connect({ username, password }) {
  const client = new Client({ user: username, password }).on("error", () => {});
  try {
    await client.connect();
    console.log("ok", username);
  } catch (e) {
    console.log("failed", e.message);
  }
  client.end().catch(() => {});
}

async function main() {
  if (!VAULT_URL) {
    const config = await createClient().load("shop/db/", (settings) => settings);
    login = config.current;
    config.on("change", (settings) => ((login = settings), connecting));
  }
  for (let readAt = 0; ; await sleep(100)) {
    if (VAULT_URL && performance.now() >= readAt) {
      const answer = await fetch(VAULT_URL, { headers: { "X-Vault-Token": "root" } });
      login = (await answer.json()).data;
      readAt = performance.now() + Number(VAULT_POLL_MS);
    }
    await (connecting = connect(login));
  }
}

main();
