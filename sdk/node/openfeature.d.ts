import type { Client as FlagClient, Provider } from "@openfeature/server-sdk";
import type { Client } from "./index";

/**
 * Returns a provider over `client.flags()`, whose results are those of `Flags.evaluate`. Its
 * initialization fails if there are no flags, and it becomes READY when they arrive. It is STALE
 * while no server keeps them current. Needs @openfeature/server-sdk, and for `track` its 1.16.
 */
export function createProvider(client: Client): Provider;

/**
 * Makes `createProvider(client)` OpenFeature's default provider, and returns a client for it. It
 * does not fail without flags; the provider's status is ERROR then.
 */
export function setupFlags(client: Client): Promise<FlagClient>;
