import type { Client as FlagClient, Provider } from "@openfeature/server-sdk";
import type { Client } from "./index";

/**
 * Returns OpenFeature's OFREP provider, with the client's endpoints, TLS settings, credentials and
 * environment. Needs @openfeature/server-sdk and @openfeature/ofrep-provider.
 */
export function createProvider(client: Client): Provider;

/** Makes `createProvider(client)` OpenFeature's default provider, and returns a client for it. */
export function setupFlags(client: Client): Promise<FlagClient>;
