// Checks the declarations as an application sees them. This file is compiled, not run.
import { ConfmanError, createClient } from "confman-sdk";
import { createTestDouble } from "confman-sdk/testing";
import { z } from "zod";

const client = createClient({ endpoints: ["127.0.0.1:2379"] });
const config = await client.load("app/", z.object({ timeout: z.number() }).parse);
config.on("change", (next, previous): number => next.timeout - previous.timeout);
config.on("error", (error): string => error.code);
// @ts-expect-error: the schema has no such field
config.current.retries;
// @ts-expect-error: a snapshot is read-only
config.current.timeout = 1;
// @ts-expect-error: there is no such event
config.on("changed", () => {});
// @ts-expect-error: an unvalidated value may have any type
export const raw: number = (await client.load("app/")).current.timeout;
export const address: string = (await client.service("web")).pick().address;
export const implemented: typeof import("../index.js") = await import("../lib/index.js");
export const error: Error = new ConfmanError("closed", "");

const flags = await createTestDouble().client.flags();
export const size: number = flags.value("size", 10, { targetingKey: "ann" });
// @ts-expect-error: the value has the type of the default
export const color: number = flags.value("color", "red");
flags.track("failed", { targetingKey: "ann" }, 1);
// @ts-expect-error: a config's outcome has no context
config.track("failed", {}, 1);
flags.on("evaluation", (result): string => result.reason);
await client.transact([{ key: "a", value: 1, ifVersion: 0 }, { key: "b", delete: true }]);
// @ts-expect-error: a change either sets or deletes
await client.transact([{ key: "a", value: 1, delete: true }]);
