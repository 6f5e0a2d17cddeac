// A shop whose checkouts fail now and then; see tests/rollouts/outcome_soak_test.py.
import { createHash } from "node:crypto";
import { createClient } from "confman-sdk";

const client = createClient();
const [flags, config] = await Promise.all([client.flags(), client.load()]);
const show = ({ risk }) => console.log("risk", risk);
show(config.on("change", show).current);
let round = 0;
setInterval(() => {
  // Math.random takes no seed.
  const bytes = createHash("shake128", { outputLength: 800 })
    .update(`${process.env.SEED} ${round++}`).digest();
  for (let at = 0; at < bytes.length; at += 8) {
    const user = { targetingKey: `user-${bytes.readUInt32LE(at) % 1e6}` };
    const risk = config.current.risk * (flags.enabled("harmful", user) ? 3 : 1);
    flags.enabled("harmless", user);
    const failed = bytes.readUInt32LE(at + 4) / 2 ** 32 < 0.02 * risk;
    flags.track("checkout-failed", user, failed ? 1 : 0);
  }
}, 50);
