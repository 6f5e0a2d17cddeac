import { createClient } from "confman-sdk";
import { z } from "zod";

const Settings = z.object({ timeout: z.coerce.number().int().positive() });

const client = createClient(); // reads CONFMAN_ENDPOINT, CONFMAN_TOKEN, ...
const config = await client.load(Settings.parse);
console.log(`timeout ${config.current.timeout}`);
config.on("change", (settings) => console.log(`timeout ${settings.timeout}`));
process.once("SIGTERM", () => client.close().catch(console.error));
