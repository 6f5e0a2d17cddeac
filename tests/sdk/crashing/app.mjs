// The README's program, with work that fails: at once for timeout 0, and after 20 s for 1.
import { createClient } from "confman-sdk";
import { z } from "zod";

const Settings = z.object({ timeout: z.coerce.number().int() });

const client = createClient();
const config = await client.load("app/", Settings.parse);
process.once("SIGTERM", () => client.close().catch(console.error));

/** @param {{timeout: number}} settings */
function work({ timeout }) {
  console.log(`timeout ${timeout}`);
  if (timeout <= 1) {
    setTimeout(() => {
      throw new Error("the timeout is too short");
    }, 20000 * timeout);
  }
}
work(config.current);
config.on("change", work);
