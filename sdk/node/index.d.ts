/// <reference types="node" />
import { EventEmitter } from "node:events";

/** An option that is left out is read from the variable that its comment names. */
export interface Options {
  /** HOST:PORT, http or https URLs, or unix:PATH. CONFMAN_ENDPOINT; 127.0.0.1:2379. */
  endpoints?: readonly string[];
  /**
   * CONFMAN_TOKEN, unless `user` or `tokenFile` is given. A string takes precedence over a user.
   * A function is called again before a JWT expires, each minute for other tokens, and after a 401.
   */
  token?: string | (() => string | Promise<string>);
  /** CONFMAN_TOKEN_FILE. It is read again whenever a function would be called. */
  tokenFile?: string;
  /** CONFMAN_USER, as NAME or NAME:PASSWORD. */
  user?: string;
  password?: string;
  /** CONFMAN_PASSWORD_FILE. It is read again if the password is refused. */
  passwordFile?: string;
  /** CONFMAN_CACERT, a PEM file. Like the next three options, it turns TLS on.
   * A new connection uses the files as they are then, unless they are incomplete. */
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
  /**
   * CONFMAN_PROJECT; that of a project's key. If it is set and there are no credentials, the client
   * uses the login that `confman login` has saved.
   */
  project?: string;
  /** CONFMAN_ENVIRONMENT; that of a project's key, or "default". */
  environment?: string;
  /** CONFMAN_CLIENT; the name of the script. */
  name?: string;
  /** CONFMAN_INSTANCE; unique to this client. */
  instance?: string;
  /** Labels that select rollout waves. They are added to CONFMAN_LABELS. */
  labels?: Readonly<Record<string, string>>;
  /** CONFMAN_CACHE_FILE: the default of `LoadOptions.cacheFile`. Flags add ".flags" to it. */
  cacheFile?: string;
  /** CONFMAN_CACHE_KEY_FILE, with 32 bytes. Secrets and instances are then cached, encrypted. */
  cacheKeyFile?: string;
  /** The namespace of services; "default", or that of a project's key. */
  namespace?: string;
  /**
   * CONFMAN_STRICT_READS. Configs fail rather than be stale: `get` is linearizable, `load` never
   * starts from the cache file, and `current` throws after `timeoutMs` without a server.
   */
  strictReads?: boolean;
}

/** Integers beyond 2^53 are bigints, and configs of the type bytes are Buffers. */
export type Value = string | number | bigint | boolean | null | Buffer | Value[] | Tree;

/** The configs below a prefix, nested at "/": `app/db/host` is `db.host`. */
export interface Tree {
  [name: string]: Value | undefined;
}

export interface LoadOptions {
  /**
   * Keeps the last accepted configs for a start while no server is available. Secrets are kept
   * only with `cacheKeyFile`. Each Config needs its own file.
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
  /** The current snapshot. All of its values belong to one revision. See `strictReads`. */
  readonly current: Readonly<T>;
  /** Like `Flags.track`, but only rollouts of configs count the outcome. */
  track(metric: string, value: number | boolean): void;
  /** Ends the subscription. `current` keeps the last snapshot. */
  close(): Promise<void>;
}

export interface Entry {
  /** With inheritance, references and secrets resolved. */
  readonly value: Value;
  /** For `ifVersion`. It is 0 if the value is only inherited. */
  readonly version: number;
}

export interface WriteOptions {
  /** The version that the config must have, or 0 if it must not exist. */
  ifVersion?: number;
  /** The reason for the change, for the history. */
  changeLog?: string;
}

export type Change =
  | { key: string; value: Value; delete?: false; ifVersion?: number }
  | { key: string; delete: true; value?: undefined; ifVersion?: number };

/** What the rules of a flag see. `targetingKey` identifies the user. A Date counts as its JSON. */
export type Context = object;

/** An array has the type "object". */
export type FlagType = "boolean" | "string" | "number" | "object";

export type FlagValue = boolean | string | number | object;

/** It is frozen, and so is its value. */
export interface Evaluation {
  readonly flag: string;
  /** Undefined if the application's default applies. */
  readonly value: FlagValue | undefined;
  readonly variant: string | undefined;
  /** OpenFeature's reason, such as STATIC, TARGETING_MATCH, SPLIT, DEFAULT, DISABLED or ERROR. */
  readonly reason: string;
  readonly metadata: Readonly<Record<string, string | number | boolean>>;
  /** OpenFeature's code, such as FLAG_NOT_FOUND, TYPE_MISMATCH or PROVIDER_NOT_READY. */
  readonly errorCode: string | undefined;
  readonly errorMessage: string | undefined;
  /** "cache" is a result that the server gave earlier for the same context. */
  readonly source: "local" | "server" | "cache";
}

/**
 * Evaluates flags in the process, and never throws. A few rules need the server, and so do all
 * flags if the subscription is denied. `evaluate` then waits for the server. `enabled` and
 * `value` cannot wait: they return its last result for this context, or else the default, and ask
 * in the background. After a timeout, `evaluate` does the same until a server answers again.
 *
 * A project's flag may be named without the project. Results and events have the full name.
 */
export interface Flags extends EventEmitter {
  readonly status: FlagStatus;
  enabled(name: string, context?: Context, defaultValue?: boolean): boolean;
  /** Also returns the default if the flag has another type. */
  value(name: string, defaultValue: boolean, context?: Context): boolean;
  value(name: string, defaultValue: string, context?: Context): string;
  value(name: string, defaultValue: number, context?: Context): number;
  value<T extends object>(name: string, defaultValue: T, context?: Context): Readonly<T>;
  /** With `type`, a value of another type is a TYPE_MISMATCH. */
  evaluate(name: string, context?: Context, type?: FlagType): Promise<Evaluation>;
  /**
   * Counts an outcome for the rollouts that watch this metric. Pass the context of the evaluation.
   * It neither waits nor throws: bad input is an `error` event, once.
   */
  track(metric: string, context: Context, value: number | boolean): void;
  /** Runs within each evaluation. A listener's first failure is reported; the result stays. */
  on(event: "evaluation", listener: (result: Evaluation, context: Context) => unknown): this;
  /** Runs after flags have changed. With fewer than 200, the cache file has been written too. */
  on(event: "change", listener: (names: readonly string[]) => unknown): this;
  /** Runs when the state of `status` has changed. */
  on(event: "status", listener: (status: FlagStatus) => unknown): this;
  on(event: "error", listener: (error: ConfmanError) => unknown): this;
}

export interface FlagStatus {
  /** "stale" while no server keeps the flags current, and "error" while there are none. */
  readonly state: "ready" | "stale" | "error";
  /** Why the state is not "ready". */
  readonly cause?: string;
}

export interface Instance {
  readonly id: string;
  readonly host: string;
  readonly port: number;
  /** HOST:PORT, with brackets around an IPv6 address. */
  readonly address: string;
  readonly health: "passing" | "warning";
  readonly weight: number;
  readonly zone: string;
  readonly tags: readonly string[];
  readonly metadata: Readonly<Record<string, string>>;
}

export interface ServiceOptions {
  /** Picks in proportion to the weights. An instance of weight 0 is picked only if all have 0. */
  weighted?: boolean;
  /** Picks only in this zone, while it has a usable instance. */
  zone?: string;
  /** How long `reportFailure` avoids an instance; 30 seconds. */
  avoidMs?: number;
}

/** The healthy instances of a service. While no server is available, it keeps the last list. */
export interface Service extends Emitter<[instances: readonly Instance[]]> {
  readonly instances: readonly Instance[];
  /** Returns the instances in turn. Throws a ConfmanError `no_instances` if there are none. */
  pick(): Instance;
  /** Makes `pick` avoid the instance for a while. If all are avoided, all are used. */
  reportFailure(instance: Instance): void;
}

export interface RegisterOptions {
  /** Whole seconds for which the instance may be silent; 30. */
  ttlSeconds?: number;
  id?: string;
  zone?: string;
  /** The share of the calls from clients that pick by weight, from 1 to 65,535; 1. */
  weight?: number;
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

export interface LockOptions {
  /** How long the lock outlasts a holder that has died; from 2 seconds to a day, by default 15 s. */
  ttlMs?: number;
  /** How long to wait for the lock; by default for ever. The error's code is then `lock_busy`. */
  timeoutMs?: number;
  /** What others see as the holder; by default HOSTNAME:PID. */
  value?: string;
  /** Ends the wait. It has no effect once the lock is held. */
  signal?: AbortSignal;
}

/** It is renewed until it is released or lost. */
export interface Lock {
  readonly name: string;
  /** The fencing token, which is higher for each new holder. */
  readonly token: number;
  /** For the header X-Confman-Fence of a write. */
  readonly fence: string;
  readonly held: boolean;
  /** Aborts if the lock is lost or the client is closed, but not for `release`. */
  readonly signal: AbortSignal;
  /** Never rejects. If no server answers, the lock is free after its TTL. */
  release(): Promise<void>;
}

export interface Leader {
  readonly value: string;
  readonly token: number;
}

/** Its configs, services and registrations keep the process alive until closed. Flags do not. */
export interface Client extends EventEmitter {
  on(event: "error", listener: (error: ConfmanError) => unknown): this;
  once(event: "error", listener: (error: ConfmanError) => unknown): this;
  /**
   * Subscribes to configs, and resolves with a snapshot from a server or the cache file. Without a
   * prefix, these are the project's configs, or all if there is no project.
   */
  load<T>(validate: (configs: Tree) => T | Promise<T>, options?: LoadOptions): Promise<Config<T>>;
  load(prefix?: string, validate?: undefined, options?: LoadOptions): Promise<Config<Tree>>;
  /**
   * `validate` turns the configs into a snapshot, or throws to refuse them, as zod's `parse` does.
   * A refusal is reported to the server, which rolls a rollout back.
   */
  load<T>(
    prefix: string,
    validate: (configs: Tree) => T | Promise<T>,
    options?: LoadOptions,
  ): Promise<Config<T>>;
  /** Reads one config from a server. After this client's first write, it is linearizable. */
  get(key: string): Promise<Entry | undefined>;
  /** A Buffer with UTF-8 text is read back as a string. See `transact` for the errors. */
  put(key: string, value: Value, options?: WriteOptions): Promise<void>;
  /** Resolves with false if the environment has no such config, unless `ifVersion` is given. */
  delete(key: string, options?: WriteOptions): Promise<boolean>;
  /**
   * Applies all changes or none. Rejects with a ConflictError if a version differs, or a config to
   * delete does not exist. After the code `outcome_unknown`, the changes may have been applied.
   */
  transact(changes: readonly Change[], options?: { changeLog?: string }): Promise<void>;
  /**
   * The first call subscribes, and waits for the flags until the timeout. It then uses the cache
   * file, or else evaluations give PROVIDER_NOT_READY until a server answers.
   */
  flags(): Promise<Flags>;
  /** Like a config's `track`, for a program that gets its configs from `confman run`. */
  track(metric: string, value: number | boolean): void;
  /** Registers an instance, and sends heartbeats until it or the client is closed. */
  register(
    service: string,
    host: string,
    port: number,
    options?: RegisterOptions,
  ): Promise<Registration>;
  /**
   * The first call subscribes; later calls with the same options return the same Service. If no
   * server answers, it starts with the cached instances or with none, and keeps trying.
   */
  service(name: string, options?: ServiceOptions): Promise<Service>;
  /** Waits for a lock of the project and environment. Locks are not reentrant. */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Resolves with undefined if the lock is held, and rejects if no server answers. */
  tryLock(name: string, options?: Omit<LockOptions, "timeoutMs">): Promise<Lock | undefined>;
  /** Waits to become the leader, who holds the lock of this name. */
  campaign(name: string, value: string, options?: Omit<LockOptions, "value">): Promise<Lock>;
  leader(name: string): Promise<Leader | undefined>;
  /** Calls the listener with the present leader, and after each change. */
  observeLeader(name: string, listener: (leader: Leader | undefined) => unknown): { close(): void };
  /**
   * Sends one request to the cluster, with the client's credentials and failover. The body is
   * JSON text. Rejects if no member can answer. A write is sent to the next member only if no
   * connection could be made, so after an error it may or may not have been applied.
   */
  request(method: string, path: string, body?: string): Promise<Reply>;
  /** Announces an orderly shutdown, ends all subscriptions, releases all locks, and deregisters
   * all instances. Rejects if an instance cannot be deregistered. */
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
   * `warning`, `restart_needed`, `conflict`, `outcome_unknown`, `lock_busy`, `lock_lost`, or a code
   * of the server, listed in docs/reference/errors.md.
   */
  readonly code: string;
}

/** A config does not have the version that a write requires. Read it again, and retry. */
export class ConflictError extends ConfmanError {
  constructor(message?: string);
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
