/// <reference types="node" />
import { EventEmitter } from "node:events";

/** An option that is left out is read from the variable that its comment names. */
export interface Options {
  /** HOST:PORT, http or https URLs, or unix:PATH. CONFMAN_ENDPOINT; 127.0.0.1:2379. */
  endpoints?: readonly string[];
  /** CONFMAN_TOKEN, unless `user` is given. A token takes precedence over a user. */
  token?: string;
  /** CONFMAN_USER, as NAME or NAME:PASSWORD. */
  user?: string;
  password?: string;
  /** CONFMAN_PASSWORD_FILE. It is read again if the password is refused. */
  passwordFile?: string;
  /** CONFMAN_CACERT, a PEM file. Like the next three options, it turns TLS on. */
  cacert?: string;
  /** CONFMAN_CERT, a PEM file. */
  cert?: string;
  /** CONFMAN_KEY, a PEM file. */
  key?: string;
  /** CONFMAN_INSECURE_SKIP_TLS_VERIFY. */
  insecureSkipTlsVerify?: boolean;
  /**
   * Limits one request, and the time for which a failing call is retried. Every endpoint is tried
   * at least once. CONFMAN_TIMEOUT; 5 seconds.
   */
  timeoutMs?: number;
  /** CONFMAN_ENVIRONMENT; that of a project's key, or "default". */
  environment?: string;
  /** CONFMAN_CLIENT; the name of the script. */
  name?: string;
  /** CONFMAN_INSTANCE; unique to this client. */
  instance?: string;
  /** Labels that select rollout waves. They are added to CONFMAN_LABELS. */
  labels?: Readonly<Record<string, string>>;
  /** CONFMAN_CACHE_FILE: the default of `LoadOptions.cacheFile`. */
  cacheFile?: string;
  /** The namespace of services; "default", or that of a project's key. */
  namespace?: string;
}

/** Integers beyond 2^53 are bigints, and configs of the type bytes are Buffers. */
export type Value = string | number | bigint | boolean | null | Buffer | Value[] | Tree;

/** The configs below a prefix, nested at "/": `app/db/host` is `db.host`. */
export interface Tree {
  [name: string]: Value | undefined;
}

export interface LoadOptions {
  /**
   * Keeps the last accepted configs, without secrets, for a start while no server is available.
   * Each Config needs its own file.
   */
  cacheFile?: string;
}

/**
 * An `error` event without a listener never ends the application. It goes to the Client's
 * listeners, or else becomes a process warning.
 */
export interface Emitter<Change extends unknown[]> extends EventEmitter {
  on(event: "change", listener: (...args: Change) => unknown): this;
  on(event: "error", listener: (error: ConfmanError) => unknown): this;
  once(event: "change", listener: (...args: Change) => unknown): this;
  once(event: "error", listener: (error: ConfmanError) => unknown): this;
}

/**
 * Emits `change` after each swap of the snapshot. Listeners run one after the other, and their
 * promises are awaited. If one throws, the previous snapshot is restored, the listeners before it
 * are called with that snapshot again, and the change is refused. See also RestartNeeded.
 */
export interface Config<T> extends Emitter<[current: Readonly<T>, previous: Readonly<T>]> {
  /** The current snapshot. All of its values belong to one revision. */
  readonly current: Readonly<T>;
  /** Ends the subscription. `current` keeps the last snapshot. */
  close(): Promise<void>;
}

export interface Instance {
  readonly id: string;
  readonly host: string;
  readonly port: number;
  /** HOST:PORT, with brackets around an IPv6 address. */
  readonly address: string;
  readonly health: "passing" | "warning";
  readonly zone: string;
  readonly tags: readonly string[];
  readonly metadata: Readonly<Record<string, string>>;
}

/** The healthy instances of a service. While no server is available, it keeps the last list. */
export interface Service extends Emitter<[instances: readonly Instance[]]> {
  readonly instances: readonly Instance[];
  /** Returns the instances in turn. Throws a ConfmanError `no_instances` if there are none. */
  pick(): Instance;
}

export interface RegisterOptions {
  /** Whole seconds for which the instance may be silent; 30. */
  ttlSeconds?: number;
  id?: string;
  zone?: string;
  tags?: readonly string[];
  metadata?: Readonly<Record<string, string>>;
  /**
   * Resolves at once, and keeps trying until a server accepts the instance. The errors of these
   * attempts are `error` events of the client.
   */
  background?: boolean;
}

export interface Registration {
  /** Stops the heartbeats and deregisters the instance. */
  close(): Promise<void>;
}

/** Its subscriptions and registrations keep the process alive until they are closed. */
export interface Client extends EventEmitter {
  on(event: "error", listener: (error: ConfmanError) => unknown): this;
  once(event: "error", listener: (error: ConfmanError) => unknown): this;
  /** Subscribes to configs, and resolves with a snapshot from a server or the cache file. */
  load(prefix: string, validate?: undefined, options?: LoadOptions): Promise<Config<Tree>>;
  /**
   * `validate` turns the configs into a snapshot, or throws to refuse them, as zod's `parse` does.
   * A refusal is reported to the server, which rolls a rollout back.
   */
  load<T>(
    prefix: string,
    validate: (configs: Tree) => T | Promise<T>,
    options?: LoadOptions,
  ): Promise<Config<T>>;
  /** Registers an instance, and sends heartbeats until it or the client is closed. */
  register(
    service: string,
    host: string,
    port: number,
    options?: RegisterOptions,
  ): Promise<Registration>;
  /** The first call for a name subscribes; later calls return the same Service. */
  service(name: string): Promise<Service>;
  /**
   * Sends one request to the cluster, with the client's credentials and failover. The body is
   * JSON text. Rejects if no member can answer. A write is sent to the next member only if no
   * connection could be made, so after an error it may or may not have been applied.
   */
  request(method: string, path: string, body?: string): Promise<Reply>;
  /** Announces an orderly shutdown, ends all subscriptions, and deregisters all instances.
   * Rejects if an instance cannot be deregistered. */
  close(): Promise<void>;
}

export interface Reply {
  status: number;
  headers: Record<string, string | string[] | undefined>;
  body: string;
}

export class ConfmanError extends Error {
  constructor(code: string, message: string, options?: { cause?: unknown });
  /**
   * `options`, `denied`, `unavailable`, `refused`, `cache`, `listener`, `no_instances`, `closed`,
   * `warning`, `restart_needed`, or a code of the server, listed in docs/reference/errors.md.
   */
  readonly code: string;
}

/**
 * Throw it in a `change` listener if only a restart can apply the snapshot. The previous one stays,
 * and a rollout waits instead of rolling back. An `error` event then names the changed configs.
 */
export class RestartNeeded extends ConfmanError {
  constructor();
}

/** Validates the options and returns a client. It does not connect yet. */
export function createClient(options?: Options): Client;
