// Prints the evaluations a second of CPU time, for confman's SDK and for Unleash's, and the calls
// of track.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createClient } from "confman-sdk";
import { InMemStorageProvider, Unleash } from "unleash-client";

const ROUNDS = 1000;
const users = Array.from({ length: 1000 }, (_, i) => [`user-${i}`, {
  country: ["DE", "US", "FR"][i % 3], email: `user-${i}@example.com`, version: `2.${i % 10}.0`,
}]);
const ours = users.map(([targetingKey, fields]) => ({ targetingKey, ...fields }));
const theirs = users.map(([userId, properties]) => ({ userId, properties }));

/** Returns the rate, and for how many contexts the flag is on. */
function measure(isOn, contexts) {
  const run = (rounds) => {
    let on = 0;
    for (let i = 0; i < rounds; i++) for (const context of contexts) if (isOn(context)) on++;
    return on / rounds;
  };
  run(ROUNDS / 5);
  const start = process.cpuUsage();
  const on = run(ROUNDS);
  const { user, system } = process.cpuUsage(start);
  return [Math.round((ROUNDS * contexts.length * 1e6) / (user + system)), on];
}

const { features, segments } = JSON.parse(readFileSync(process.env.BENCH_FLAGS, "utf8"));
const unleash = new Unleash({
  appName: "bench",
  url: process.env.CONFMAN_ENDPOINT, // required, but never used
  refreshInterval: 0,
  metricsInterval: 3600000,
  disableAutoStart: true,
  storageProvider: new InMemStorageProvider(),
  bootstrap: { data: features, segments },
});
// Starting the metrics would register the client, so only their counting is switched on.
await Promise.all([once(unleash, "ready"), unleash.repository.start()]);
const client = createClient();
const flags = await client.flags();
for (const name of ["static", "rollout", "targeted"]) {
  const [rate, on] = measure((context) => flags.enabled(name, context), ours);
  const [theirRate, theirOn] = measure((context) => unleash.isEnabled(name, context), theirs);
  if (on !== theirOn) throw new Error(`${name} is on for ${on} users, but in Unleash ${theirOn}`);
  console.log(`node ${name} ${rate} ${theirRate}`);
}
await client.close();

const project = createClient({ project: "bench" });
const tracker = await project.flags();
tracker.track("unknown", {}, 0);
await once(project, "error"); // the watches have arrived
for (const metric of ["idle", "watched"]) {
  const [rate] = measure((context) => tracker.track(metric, context, 0), ours);
  console.log(`node track-${metric} ${rate} -`);
}
await project.close();
