// The Node driver of the SDK scenario suite: it reads commands from stdin and prints JSON events.
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { ConflictError, RestartNeeded, createClient } from "confman-sdk";

const prefix = process.env.DRIVER_PREFIX ?? "app/";
const clients = [];

const emit = (event, fields) => console.log(JSON.stringify({ event, ...fields }));
const emitError = (error) => emit("error", { message: error.message });

function validate({ timeout, name = "", db: { url = "", password = "" } = {} }) {
  if (timeout === undefined) throw new Error("timeout is missing");
  if (!/^\d+$/.test(timeout) || !Number.isSafeInteger(Number(timeout)) || Number(timeout) < 1) {
    throw new Error(`timeout must be a positive integer, not ${timeout}`);
  }
  for (const [field, value] of Object.entries({ name, url, password })) {
    if (typeof value !== "string") throw new Error(`${field} must be a string`);
  }
  return { timeout: Number(timeout), name, url, password };
}

function open(options) {
  const path = process.env.DRIVER_TOKEN_CALLBACK;
  const token = path && (() => readFile(path, "utf8"));
  const client = createClient({ token, ...options }).on("error", emitError);
  clients.push(client);
  return prefix === "-" ? client.load(validate) : client.load(prefix, validate);
}

// Opens clients, and reports each timeout that all of them have received.
async function openClients(count) {
  const times = new Map();
  const onChange = ({ timeout }, previous) => {
    const now = Math.round((performance.timeOrigin + performance.now()) * 1000);
    if (timeout === previous.timeout) return;
    if (!times.has(timeout)) times.set(timeout, []);
    if (times.get(timeout).push(now) < count) return;
    emit("all", { timeout, at_us: times.get(timeout) });
    times.delete(timeout);
  };
  delete process.env.CONFMAN_INSTANCE;
  for (let i = 0; i < count; i++) (await open({ cacheFile: "" })).on("change", onChange);
  emit("opened");
}

function bench(config) {
  const [reads, start] = [1e7, performance.now()];
  let sum = 0;
  for (let i = 0; i < reads; i++) sum += config.current.timeout;
  const ns = ((performance.now() - start) * 1e6) / reads;
  if (sum !== reads * config.current.timeout) throw new Error("the snapshot changed during a read");
  emit("bench", { ns });
}

function serviceCommands(client) {
  const choices = new Map();
  const find = (name) => client.service(name, choices.get(name));
  const show = (list) => emit("instances", { addresses: list.map((i) => i.address).sort() });
  const watch = async (name) => show((await find(name)).on("change", show).instances);
  return {
    watch,
    pick: async (name) => emit("picked", { address: (await find(name)).pick().address }),
    balance(name, zone) {
      choices.set(name, { weighted: true, zone: zone === "-" ? undefined : zone });
      return watch(name);
    },
    async picks(name, count) {
      const [service, counts] = [await find(name), {}];
      for (let i = 0; i < Number(count); i++) {
        const { address } = service.pick();
        counts[address] = (counts[address] ?? 0) + 1;
      }
      emit("picks", { counts });
    },
    async failing(name, address) {
      const service = await find(name);
      service.reportFailure(service.instances.find((instance) => instance.address === address));
      emit("reported");
    },
  };
}

function storeCommands(client) {
  const write = (done) => done.then(() => emit("written"),
    (error) => (error instanceof ConflictError ? emit("conflict") : emitError(error)));
  return {
    read: async (key) => emit("read", (await client.get(key)) ?? { value: null, version: null }),
    put: (key, ...json) => write(client.put(key, JSON.parse(json.join(" ")))),
    delete: (key) => write(client.delete(key)),
    transact: (...json) => write(client.transact(JSON.parse(json.join(" "))
      .map(({ if_version: ifVersion, ...change }) => ({ ...change, ifVersion })))),
  };
}

function flagCommands(client, config) {
  let [flags, hooked] = [undefined, 0];
  return {
    async track(metric, value, ...json) {
      if (json.length) (await client.flags()).track(metric, JSON.parse(json.join(" ")), +value);
      else config.track(metric, +value);
    },
    async evaluate(path) {
      flags ??= (await client.flags())
        .on("evaluation", () => hooked++).on("change", () => emit("flags_changed"));
      const results = [];
      for (const line of (await readFile(path, "utf8")).split("\n").filter(Boolean)) {
        const { flag, context } = JSON.parse(line);
        const { value = null, variant = null, reason, errorCode: error = null, source } =
          await flags.evaluate(flag, context);
        results.push({ value, variant, reason, error, source });
      }
      emit("evaluated", { results, hooked });
    },
  };
}

function lockCommands(client) {
  const locks = new Map();
  const showLeader = (leader) => emit("leader", leader ?? { value: null, token: null });
  const keep = (lock) => {
    if (!lock) return emit("busy");
    const { name, token, fence, signal } = lock;
    locks.set(name, lock);
    signal.addEventListener("abort", () => emit("lost", { token }));
    return emit("locked", { token, fence });
  };
  return {
    lock: (name, ttl) => client.lock(name, { ttlMs: ttl * 1000 }).then(keep),
    try_lock: (name, ttl) => client.tryLock(name, { ttlMs: ttl * 1000 }).then(keep),
    campaign: (name, ttl, value) => client.campaign(name, value, { ttlMs: ttl * 1000 }).then(keep),
    held: (name) => emit("held", { held: locks.get(name).held }),
    release: (name) => locks.get(name).release().then(() => emit("released")),
    leader: (name) => client.leader(name).then(showLeader),
    observe: (name) => client.observeLeader(name, showLeader),
  };
}

async function serve(client, config) {
  const commands = {
    ...serviceCommands(client),
    ...storeCommands(client),
    ...flagCommands(client, config),
    ...lockCommands(client),
    get: () => emit("current", config.current),
    bench: () => bench(config),
    clients: (count) => openClients(Number(count)),
    async register(service, host, port, ttl) {
      await client.register(service, host, Number(port), { ttlSeconds: Number(ttl) });
      emit("registered");
    },
    async background(service, host, port, ttl) {
      const options = { ttlSeconds: Number(ttl), background: true };
      await client.register(service, host, Number(port), options);
      emit("registering");
    },
  };
  emit("config", config.current);
  config.on("change", (current, previous) => {
    if (current.name === "restart") throw new RestartNeeded();
    if (JSON.stringify(current) !== JSON.stringify(previous)) emit("config", current);
  });
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...words] = line.trim().split(" ");
    try {
      await commands[command](...words);
    } catch (error) {
      emitError(error);
    }
  }
  await Promise.all(clients.map((each) => each.close().catch(emitError)));
}

async function main() {
  let config;
  try {
    config = await open();
  } catch (error) {
    emit("fatal", { message: error.message });
    process.exitCode = 1;
    return;
  }
  await serve(clients[0], config);
}

await main();
