// The programs that First steps shows. This module imports nothing, so that the SDKs' tests can
// compile and run the same texts.

/**
 * What a program reads, and how it connects. `config` and `flag` are full names, and `ca` is PEM.
 * @typedef {{endpoints: string[], ca?: string, token?: string, project: string,
 *   environment: string, config: string, flag?: string}} Target
 * @typedef {{about?: string, install?: string, file?: string, code?: string, run: string}} Snippet
 */

/** @type {(text: string) => string} */
const shell = (text) => (/^[\w./:,=-]+$/.test(text) ? text : `'${text.replace(/'/g, "'\\''")}'`);

/**
 * Returns the shell commands after which every snippet finds the server.
 * @param {Target} target
 */
export const setup = ({ endpoints, ca, token, project, environment }) =>
  [
    `export CONFMAN_ENDPOINT=${shell(endpoints.join(","))}`,
    `export CONFMAN_PROJECT=${shell(project)} CONFMAN_ENVIRONMENT=${shell(environment)}`,
    token && `export CONFMAN_TOKEN=${token}`,
    ca && `export CONFMAN_CACERT="$PWD/ca.pem"\ncat >ca.pem <<END\n${ca.trim()}\nEND`,
  ]
    .filter(Boolean)
    .join("\n");

/** @param {Target} target */
function curl({ endpoints: [url], ca, token, environment, config, flag }) {
  const start = [
    "curl",
    ca && '--cacert "$CONFMAN_CACERT"',
    token && '-H "Authorization: Bearer $CONFMAN_TOKEN"',
  ].filter(Boolean);
  /** @type {(path: string, more: string) => string} */
  const ask = (path, more) =>
    `${start.join(" ")} \\\n  ${shell(`${url}${path}?environment=${environment}${more}`)}`;
  const key = config.split("/").map(encodeURIComponent).join("/"),
    read = ask(`/v1/config/${key}`, "&resolve=true");
  if (!flag) return read;
  return `${read}
${ask(`/ofrep/v1/evaluate/flags/${encodeURIComponent(flag)}`, "")} \\
  -H 'Content-Type: application/json' -d '{"context": {"targetingKey": "user-7"}}'`;
}

/**
 * Returns the snippets by the name of their client. They use no class of settings, because a config
 * can have any name and type.
 * @param {Target} target @returns {Record<string, Snippet>}
 */
export function snippets(target) {
  const folderEnd = target.config.lastIndexOf("/") + 1;
  // JSON's string literals are also those of all these languages.
  const [key, prefix, name, flag] = [
    target.config,
    target.config.slice(0, folderEnd),
    target.config.slice(folderEnd),
    target.flag,
  ].map((x) => JSON.stringify(x));
  const withFlag = (/** @type {string} */ lines) => (flag ? lines : "");
  return {
    "confman run": {
      about:
        "It needs confman on your PATH, and restarts the program at each change. " +
        "Without --map, a config such as db/host is the variable DB_HOST.",
      run: `confman run --map ${shell(`${target.config}=VALUE`)} -- \\
  sh -c 'echo "config: $VALUE"; exec sleep infinity'`,
    },
    curl: {
      about: "curl does not tell the server what it has received, so it cannot finish this step.",
      run: curl(target),
    },
    Python: {
      install: `python3 -m venv venv && . venv/bin/activate
pip install ../confman/sdk/python`,
      file: "app.py",
      code: `import time

import confman

with confman.Client() as client:
    config = client.config(${prefix}, dict)
    while True:
        print("config:", config.value[${name}], flush=True)${withFlag(`
        flag = client.flags().evaluate(${flag}, {"targetingKey": "user-7"})
        print("flag:", flag.value, flush=True)`)}
        time.sleep(2)`,
      run: "python3 app.py",
    },
    Node: {
      install: "npm init -y && npm install ../confman/sdk/node",
      file: "app.mjs",
      code: `import { setTimeout } from "node:timers/promises";
import { createClient } from "confman-sdk";

const client = createClient();
const config = await client.load(${prefix});${withFlag(`
const flags = await client.flags();`)}
for (;;) {
  console.log("config:", config.current[${name}]);${withFlag(`
  const flag = await flags.evaluate(${flag}, { targetingKey: "user-7" });
  console.log("flag:", flag.value);`)}
  await setTimeout(2000);
}`,
      run: "node app.mjs",
    },
    Go: {
      install: `go mod init app
go mod edit -replace confman.invalid/confman=../confman/sdk/go`,
      file: "main.go",
      code: `package main

import (
\t"context"
\t"fmt"
\t"log"
\t"time"

\t"confman.invalid/confman"
)

func main() {
\tctx := context.Background()
\tclient, err := confman.New(confman.Options{})
\tif err != nil {
\t\tlog.Fatal(err)
\t}
\tconfig, err := confman.Load(ctx, client, confman.Spec[map[string]any]{Prefix: ${prefix}})
\tif err != nil {
\t\tlog.Fatal(err)
\t}
\tfor {
\t\tfmt.Println("config:", (*config.Get())[${name}])${withFlag(`
\t\tuser := confman.FlagContext{"targetingKey": "user-7"}
\t\tfmt.Println("flag:", client.Flags(ctx).Evaluate(ctx, ${flag}, user).Value)`)}
\t\ttime.Sleep(2 * time.Second)
\t}
}`,
      run: "go mod tidy && go run .",
    },
    Java: {
      install: `mvn -q -f ../confman/sdk/java/client -DskipTests -Dconfman.output="$PWD/build" \\
  package dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$PWD/lib"
cp build/confman-client/*.jar lib`,
      file: "App.java",
      code: `import io.confman.Confman;
import java.util.Map;

public class App {
    public static void main(String[] args) throws InterruptedException {
        Confman confman = new Confman();
        var config = confman.load(${prefix}, Map.class);
        while (true) {
            System.out.println("config: " + config.get().get(${name}));${withFlag(`
            var flag = confman.flags().evaluate(${flag}, Map.of("targetingKey", "user-7"));
            System.out.println("flag: " + flag.value());`)}
            Thread.sleep(2000);
        }
    }
}`,
      run: "java -cp 'lib/*' App.java",
    },
    ".NET": {
      install: `dotnet new console
dotnet pack ../confman/sdk/dotnet/src -o ../feed
dotnet add package Confman --source ../feed`,
      file: "Program.cs",
      code: `using Confman;
using Microsoft.Extensions.Configuration;

await using var client = new ConfmanClient();
var config = new ConfigurationBuilder().AddConfman(${prefix}, client).Build();${withFlag(`
var flags = await client.GetFlagsAsync();
var user = new Dictionary<string, object?> { ["targetingKey"] = "user-7" };`)}
while (true)
{
    // A JSON config has an entry for each of its fields.
    foreach (var entry in config.GetSection(${name}).AsEnumerable())
        Console.WriteLine("config: " + entry.Value);${withFlag(`
    Console.WriteLine("flag: " + flags.Evaluate(${flag}, user).Value);`)}
    await Task.Delay(2000);
}`,
      run: "dotnet run",
    },
    C: {
      install: "make -C ../confman libconfman",
      file: "app.c",
      code: `#include <confman.h>
#include <err.h>
#include <stdio.h>
#include <unistd.h>

int main(void)
{
    struct confman_options options = CONFMAN_OPTIONS;
    struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
    struct confman *client;
    struct confman_copy *copy;
    struct confman_config *config;
    struct confman_error error;
    what.prefix = ${prefix};
    what.resolve = 1;${withFlag(`
    what.flags = 1;`)}
    if (confman_open(&options, &client, &error) ||
        confman_copy_open(client, &what, &copy, &error) ||
        confman_copy_wait(copy, CONFMAN_LIVE, 5000, &error))
        errx(1, "%s", error.text);
    while (confman_copy_get(copy, ${key}, &config) == CONFMAN_OK) {
        printf("config: %s\\n", config->value);
        confman_config_free(config);${withFlag(`
        struct confman_attribute user = { "targetingKey", CONFMAN_STRING, "user-7", 0, 0 };
        char value[256];
        if (confman_flag_json(copy, ${flag}, &user, 1, value, sizeof(value), NULL) == CONFMAN_OK)
            printf("flag: %s\\n", value);`)}
        fflush(stdout);
        sleep(2);
    }
    errx(1, "the config is missing");
}`,
      run: `cc app.c -I../confman/src/libconfman ../confman/build/lib/libconfman.a \\
  -lnghttp2 -lssl -lcrypto -lz -lpcre2-8 -pthread -lm -o app && ./app`,
    },
  };
}
