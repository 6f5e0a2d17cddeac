import type { Client as FlagClient, Provider } from "@openfeature/server-sdk";
import type { Client } from "./index";

/**
 * Returns a provider over `client.flags()`, which emits `ConfigurationChanged`. Its results are
 * those of `Flags.evaluate`. Needs @openfeature/server-sdk.
 */
export function createProvider(client: Client): Provider;

/** Makes `createProvider(client)` OpenFeature's default provider, and returns a client for it. */
export function setupFlags(client: Client): Promise<FlagClient>;
