import { createClient } from "confman-sdk";
import { setupFlags } from "confman-sdk/openfeature";

const client = createClient();
const flags = await setupFlags(client);
const on = await flags.getBooleanValue("new-checkout", false, { targetingKey: "user-7" });
console.log(`new-checkout ${on}`);
await client.close();
