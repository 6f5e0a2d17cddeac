// Shows the OpenFeature provider's status; see tests/sdk/scenarios/providers.py.
import { createInterface } from "node:readline";
import { OpenFeature } from "@openfeature/server-sdk";
import { createClient } from "confman-sdk";
import { setupFlags } from "confman-sdk/openfeature";

const say = (event, fields) => console.log(JSON.stringify({ event, ...fields }));

for (const type of ["READY", "STALE", "ERROR"]) {
  OpenFeature.addHandler(`PROVIDER_${type}`, ({ providerName, message }) => {
    if (providerName === "confman") say("provider", { type, message });
  });
}
const client = createClient();
const flags = await setupFlags(client);
for await (const line of createInterface({ input: process.stdin })) {
  const [command, metric, amount, ...json] = line.split(" ");
  if (command === "track") {
    flags.track(metric, JSON.parse(json.join(" ")), amount === "-" ? {} : { value: +amount });
    continue;
  }
  if (line !== "evaluate") throw new Error(`unknown command: ${line}`);
  const { value, errorCode = null } =
    await flags.getBooleanDetails("new-checkout", false, { targetingKey: "user-7" });
  say("evaluated", { status: flags.providerStatus, value, error: errorCode });
}
await client.close();
