import type { Client, Context, FlagValue, Instance, RegisterOptions, Value } from "./index";

export type TestInstance = Pick<Instance, "host" | "port"> & Partial<Omit<Instance, "address">>;

export interface TestRegistration extends Omit<RegisterOptions, "background"> {
  service: string;
  host: string;
  port: number;
}

export interface TestOutcome {
  metric: string;
  /** A config's outcome has none. */
  context?: Context;
  value: number;
}

/**
 * A setter, like a write of the client, resolves when the client has validated the change and
 * called its listeners. A refused change is an `error` event, as it is with a server.
 */
export interface TestDouble {
  /** A real client. It ignores the CONFMAN_ variables, and does not keep the process alive. */
  readonly client: Client;
  /** Undefined deletes the config. References in the value stay text. */
  setConfig(key: string, value: Value | undefined): Promise<void>;
  /** Gives the flag this value for every context. Undefined deletes the flag. */
  setFlag(name: string, value: FlagValue | undefined): Promise<void>;
  /** The service also has the instances that the client registers. */
  setInstances(service: string, instances: readonly TestInstance[]): Promise<void>;
  /** Takes a lock from its holder, and resolves when the lock's signal has aborted. */
  loseLock(name: string): Promise<void>;
  /** Resolves when the client's own registrations have reached its listeners. */
  settled(): Promise<void>;
  /** The instances that the client has registered and not closed. */
  readonly registrations: TestRegistration[];
  /** The outcomes that the client has tracked, in order. */
  readonly tracked: TestOutcome[];
}

/**
 * Returns a client over state in memory, for unit tests. It needs no server and no socket. With a
 * project, the client and the setters take short names as well as full ones.
 */
export function createTestDouble(options?: { project?: string }): TestDouble;
