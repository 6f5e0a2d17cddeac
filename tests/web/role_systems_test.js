// The screens that report on other systems, compared with what those systems saw.
const assert = require("node:assert");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const http2 = require("node:http2");
const os = require("node:os");
const path = require("node:path");
const { createInterface } = require("node:readline");
const { json } = require("node:stream/consumers");
const { becomes, close, inspectEveryLook, open, row } = require("./browser.js");
const { URL, binary, client, members, project, root } = require("./roles.js");

// Plays a test that serves ports and runs programs, and ends all of them afterwards.
const withPeers = (play) => async () => {
  const ends = [];
  async function serve(server) {
    await once(server.listen(0, "127.0.0.1"), "listening");
    ends.push(() => server.close());
    return server.address().port;
  }
  function run(program, args, env) {
    const child = spawn(program, args, {
      env: { ...process.env, no_proxy: "*", ...env },
      stdio: ["ignore", "pipe", "inherit"],
    });
    const exit = once(child, "exit"),
      stop = () => (child.kill(), exit);
    ends.push(stop);
    return { lines: createInterface(child.stdout), stop };
  }
  try {
    await play({ serve, run, ends });
  } finally {
    for (const end of ends.reverse()) await end();
  }
};

// Without TLS, gRPC sends no credentials to its xDS server. This adds one, as the sidecar does.
const relay = (link, token) =>
  http2.createServer().on("stream", (stream, headers) => {
    const onward = link.request({ ...headers, token });
    onward.on("response", () => (stream.respond(GRPC), onward.pipe(stream)));
    for (const x of [stream, onward]) x.on("error", () => {});
    stream.pipe(onward).on("close", () => stream.close());
    stream.on("close", () => onward.close());
  });
const GRPC = { "content-type": "application/grpc" };

const instance = (name) =>
  http2.createServer().on("stream", (stream) => {
    stream.on("error", () => {}).resume();
    stream.respond(GRPC, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" }));
    stream.end(`\0\0\0\0${String.fromCharCode(name.length)}${name}`);
  });

module.exports = {
  async role_systems_a_group_of_single_sign_on_is_a_member() {
    const shop = await project("sso"),
      app = await shop.app("dev");
    const join = (role) =>
      shop.as.owner("POST", "projects/sso/members", { user: "group:oidc:sso-team", role });
    await join("developer");
    const page = await open("#/configs?project=sso", {}, URL);
    await page.hit(/Sign in at 127/);
    await page.see("oidc:ann: sign out");
    await page.hit("New config");
    await page.enter("Key", "mine");
    await page.choose("Environment", "dev");
    await page.hit("Create");
    await row(page, "mine").waitFor();
    const stored = await app("GET", "config/sso/mine?environment=dev");
    assert.strictEqual(stored.updated_by, "oidc:ann");

    await join("viewer");
    await page.visit("#/configs?project=sso"); // On a phone, an open config would cover the hint.
    await page.reload();
    await page.see("You can read this project, but not change it. Ask an owner (sso-owner).");
    await inspectEveryLook(page, "viewer", "Ask an owner");
    assert.strictEqual(await page.getByRole("button", { name: "New config" }).count(), 0);

    const cookies = await page.context().cookies(),
      session = client(cookies.find((x) => x.name === "confman_session").value, members[1].url);
    assert.strictEqual((await session("GET", "me")).user, "oidc:ann");
    await page.hit("oidc:ann: sign out");
    await page.waitForURL(/\/realm\/logout\?/);
    await becomes(async () => (await session.send("GET", "me")).status, 401);
    page.wrong = page.wrong.filter((m) => !/^asked /.test(m));
    await close(page);
  },

  role_systems_a_sink_shows_what_its_target_received: withPeers(async ({ serve, run, ends }) => {
    const shop = await project("sunk"),
      received = [],
      folder = fs.mkdtempSync(path.join(os.tmpdir(), "confman-sink-")),
      secret = path.join(folder, "secret");
    ends.push(() => fs.rmSync(folder, { recursive: true }));
    fs.writeFileSync(secret, btoa("x".repeat(32)), { mode: 0o600 });
    let status = 200;
    const port = await serve(
      http.createServer(async (request, response) => {
        const { changes = [] } = await json(request);
        if (status === 200) received.push(...changes.map((x) => x.value));
        response.writeHead(status, { connection: "close" }).end();
      }),
    );
    const publish = (value) => shop.publish({ key: "sunk/limit", environment: "prod", value });
    await publish(1);
    const scope = "--set prefix=sunk/ --set flags=false",
      words = `sink run hook --to http://127.0.0.1:${port} ${scope}`;
    const sink = run(binary, [...words.split(" "), "--set", `secret_file=${secret}`], {
      CONFMAN_ENDPOINT: members[1].url,
      CONFMAN_TOKEN: root.token,
    });

    const page = await shop.open("root", "#/sinks"),
      shows = (name) => page.getByRole("row", { name }).waitFor();
    await shows(/hook.*Running.* 1 change/);
    assert.deepStrictEqual(received, [1]);
    status = 500;
    await publish(2);
    await shows(/hook.*Failing.*500.*behind 1 change/);
    status = 200;
    await shows(/hook.*Running.*Up to date 2 changes/);
    assert.deepStrictEqual(received, [1, 2]);
    await sink.stop();
    await page.hit("Forget hook");
    await page.hit("Forget");
    await page.see("No sinks yet");
    await close(page);
  }),

  role_systems_the_mesh_shows_what_a_grpc_client_calls: withPeers(async ({ serve, run, ends }) => {
    const shop = await project("meshed"),
      app = await shop.app("prod"),
      link = http2.connect(members[1].url);
    ends.push(() => link.destroy());
    const port = await serve(instance("the instance"));
    await app("POST", "register", { service: "meshed", host: "127.0.0.1", port, ttl_s: 0 });
    const server = {
      server_uri: `127.0.0.1:${await serve(relay(link, app.token))}`,
      channel_creds: [{ type: "insecure" }],
      server_features: ["xds_v3"],
    };
    const bootstrap = { xds_servers: [server], node: { id: "till-1", cluster: "till" } };
    const caller = run("../py", ["../mesh/rpc.py", "call", "meshed"], {
      GRPC_XDS_BOOTSTRAP_CONFIG: JSON.stringify(bootstrap),
    });
    assert.deepStrictEqual(await once(caller.lines, "line"), ["the instance"]);

    const page = await shop.open("viewer", "#/mesh"),
      boxes = () => page.locator(".mesh-graph text").allTextContents();
    await becomes(async () => (await boxes()).sort(), ["meshed", "till"]);
    await page.getByRole("row", { name: "till meshed" }).waitFor();
    await caller.stop();
    await page.see("No Envoy or gRPC client is connected");
    await close(page);
  }),
};
