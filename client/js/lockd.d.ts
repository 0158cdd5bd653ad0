// The public API. The source is checked against these declarations.

declare global {
  // TypeScript has this from version 5.2, and only with the library esnext.disposable.
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
  }
}

/**
 * LOCKD_CLIENT_DIR may name a directory from `lockd access token --save`. Its files addresses, ca.pem and token provide
 * whatever these options and their variables leave out.
 */
export interface ClientOptions {
  /**
   * Nodes of one cluster, such as "10.0.0.1:8080" or "https://lockd.example.com", as an array or separated by commas.
   * Default: LOCKD_ADDR, then LOCKD_CLIENT_DIR, or else 127.0.0.1:8080.
   */
  addrs?: string | readonly string[];
  /** Skips the nodes of other clusters. `lockd cluster status` shows the id. Default: LOCKD_CLUSTER_ID. */
  clusterId?: string;
  /** Shows others who holds the locks. Default: the names of the program and the host. */
  owner?: string;
  /** How long a lock stays closed after its holder has crashed: 1 second to 24 hours. Default: 30,000. */
  ttlMs?: number;
  /** Uses `addrs` in a random order, so that a fleet spreads over the nodes. Default: LOCKD_SHUFFLE_ADDRS. */
  shuffle?: boolean;
  /**
   * By default, 32 requests wait at the cluster for one lock, and further ones wait in the client, where other clients
   * can overtake them. With false, each is sent immediately, whatever number of connections that takes.
   */
  localQueue?: boolean;
  /** The access token. Default: LOCKD_TOKEN. */
  token?: string;
  /** A file with the access token, which may change at any time. Default: LOCKD_TOKEN_FILE, unless `token` is set. */
  tokenFile?: string;
  /** A PEM file with the CA of the nodes. Default: LOCKD_CACERT, then LOCKD_CLIENT_DIR, or else Node's CAs. */
  caFile?: string;
  /** A PEM file with a client certificate. Default: LOCKD_CLIENT_CERT. */
  certFile?: string;
  /** A PEM file with the key of the client certificate. Default: LOCKD_CLIENT_KEY. */
  keyFile?: string;
  /** PEM text that replaces the corresponding file. */
  tls?: { ca?: string | Uint8Array; cert?: string | Uint8Array; key?: string | Uint8Array };
  /** Resolves host names in place of `dns.lookup`. */
  lookup?: Lookup;
  /** Receives problems that reject no promise. Default: `process.emitWarning`. */
  onWarning?: (warning: LockdError) => void;
}

export type Lookup = (
  hostname: string,
  options: { all: true },
  callback: (error: Error | null, addresses: { address: string }[]) => void,
) => void;

export interface RequestOptions {
  /** Cancels the wait: the request rejects with the signal's reason. It has no effect once the callback runs. */
  signal?: AbortSignal;
  /** Default: "exclusive". */
  mode?: "exclusive" | "shared";
  /**
   * Takes only one of up to 64 exclusive locks of one namespace: a random free one, or else the first that becomes
   * free. See `Lock.name` and `Lock.resource`.
   */
  any?: boolean;
  /** Do not wait: if the lock is held, the callback gets null. */
  ifAvailable?: boolean;
  /** Reject with a LockHeldError after waiting for this long. 0 does not wait. Default: no limit. */
  waitMs?: number;
  /** Makes the lock a semaphore with this many permits. All clients must name the same limit. */
  limit?: number;
  /** How many permits of the semaphore to take. Default: 1. */
  permits?: number;
  /** Asks for the lowest free number below `limit`, one for each permit: see `Lock.slot`. */
  slots?: boolean;
  /**
   * Resources of which the lock gets a free one for each permit: see `Lock.resource`. It implies `slots`, and a `limit`
   * of its length. All clients must name the same list, in the same order.
   */
  pool?: readonly string[];
  /**
   * Cancels the waiting requests for the lock that also have this option, and takes the place of the first. They reject
   * with a SupersededError. It needs a single name.
   */
  supersede?: boolean;
  /**
   * Implies `supersede`, and orders the requests by a positive integer, such as the number of a CI run. The request
   * rejects with a SupersededError if the lock has accepted a greater one in the last 24 hours.
   */
  rank?: number;
  /** Shown to others with the lock. */
  metadata?: Record<string, string>;
  /** Replaces the client's `owner`. */
  owner?: string;
  /** Replaces the client's `ttlMs`. */
  ttlMs?: number;
  /**
   * Nobody else gets the lock sooner than this after the grant, even if it is released or the process crashes. At most
   * 24 hours. For a scheduled job, use `runJob`.
   */
  holdMs?: number;
}

export interface LeadOptions {
  /** Ends the candidacy, and aborts the lock's signal if this client leads. */
  signal?: AbortSignal;
  /** Shown to others with the lock, such as the leader's address. */
  metadata?: Record<string, string>;
  /** Replaces the client's `owner`. */
  owner?: string;
  /** Replaces the client's `ttlMs`. */
  ttlMs?: number;
}

export interface JobOptions {
  /**
   * No other run starts sooner than this after the grant, even if the job ends or the process crashes. Choose more than
   * the hosts' starts can differ, and less than the job's period. At most 24 hours. From two hours on, the job is also
   * skipped if a run for the same local date and minute has succeeded, as in another time zone.
   */
  holdMs: number;
  /**
   * Lets lockd report the job if it fails, or has had no success for this long. Choose more than the longest gap
   * between two starts plus the length of a run, such as 26 hours for a daily job. It is rounded up to seconds, and
   * replaces the key `overdue_after` of `metadata`.
   */
  overdueAfterMs?: number;
  /** Gives up the rest of the hold if the job throws, unless it was cancelled or has lost the lock. */
  retryable?: boolean;
  /**
   * How long to wait for the cluster, at the start and again at the release. Less than 10 seconds counts as 10. At
   * the start, anything above that is capped at half of `holdMs`, because a later grant could run the job twice.
   * Default: half of `holdMs`, but at most 5 minutes.
   */
  maxOutageMs?: number;
  /**
   * Cancels the job: `lock.signal` aborts, and the run is a failure even if the job then returns. It also ends the wait
   * for the cluster, except for 10 seconds at the release.
   */
  signal?: AbortSignal;
  /** Shown to others with the lock. */
  metadata?: Record<string, string>;
  /** Replaces the client's `owner`. */
  owner?: string;
  /** Replaces the client's `ttlMs`. */
  ttlMs?: number;
}

export type Mode = "exclusive" | "shared" | "permit";

/** One lock, or several that were granted together. */
export interface Lock {
  /** The first of `names`. */
  readonly name: string;
  /** The names as they were requested. With the option `any`, only the granted one. */
  readonly names: readonly string[];
  readonly mode: Mode;
  /** The fencing token of the first lock. It is greater than the tokens of all earlier holders. */
  readonly token: number;
  /** The fencing tokens, in the order of `names`. */
  readonly tokens: readonly number[];
  /** The first of `slots`. */
  readonly slot: number | undefined;
  /** With the option `slots` or `pool`, the slot of each permit: lock by lock as in `names`, and ascending for each. */
  readonly slots: readonly number[];
  /** The first of `resources`. */
  readonly resource: string | undefined;
  /** With the option `pool`, the name of each of `slots`. With `any`, the lock's name without its namespace. */
  readonly resources: readonly string[];
  /**
   * Aborts when the work must stop: the lock is lost, this call has ended, or the client is closed. `aborted`, `reason`
   * and `throwIfAborted()` read the clock, so they are correct even while the event loop is blocked. A signal that
   * `AbortSignal.any` derives from this one does not read the clock.
   */
  readonly signal: AbortSignal;
  /**
   * Sets how the work has ended, for the lock's history. The release sends it, also after a callback. The last call
   * before the release counts. If the client knows by then that one of the locks is lost, 0 becomes 124.
   * @param exitStatus 0 for success. Anything but an integer from 0 to 255 becomes 255, also the null of a child
   * process that a signal has killed. undefined reports no status.
   * @param reason A short text, or an error, which everybody who may read the lock sees.
   */
  report(exitStatus: number | null | undefined, reason?: unknown): void;
}

/** A lock from `acquire`. `await using` releases it at the end of its scope. */
export interface HeldLock extends Lock {
  /** Rejects with a LockLostError if the lock was not held to the end. Further calls settle in the same way. */
  release(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

export interface Holder {
  lease_id: string;
  owner: string;
  mode: Mode;
  permits: number;
  token: number;
  slots?: number[];
  resources?: string[];
  acquired_at: string;
  metadata?: Record<string, string>;
  expires_in_ms?: number;
  /** The time since the holder's last sign of life. */
  heard_ms?: number;
  /** The holder's TTL. After a longer silence, it is dead or cut off. */
  ttl_ms?: number;
}

export interface Waiter {
  lease_id: string;
  owner: string;
  mode: Mode;
  permits: number;
  /** The first waiter has 1. */
  position: number;
  queued_at: string;
  waited_ms: number;
  metadata?: Record<string, string>;
  supersede?: boolean;
  rank?: number;
  /** The request leaves this queue if it gets another lock first. */
  any?: boolean;
}

/** The request that has superseded another. */
export interface Successor {
  lease_id: string;
  owner: string;
  rank?: number;
}

/** A lock as the REST API describes it. */
export interface LockState {
  namespace: string;
  lock: string;
  held: boolean;
  mode?: Mode;
  limit?: number;
  pool?: string[];
  /**
   * In the order of their tokens, up to 10,000. They are read in pages of up to 100, so a longer list is no snapshot:
   * it has each holder that stayed, and may have those that came or left meanwhile.
   */
  holders: Holder[];
  holders_count: number;
  /** Only if `holders` is cut at its limit, which also causes a warning: the token of its last entry. */
  holders_next?: number;
  /** The first 100. */
  queue: Waiter[];
  queue_length: number;
  /** The rest of a lock-delay. */
  closed_for_ms?: number;
  /** The greatest rank that the lock remembers. */
  rank?: number;
  last_token: number;
  /** Grows with each change of the lock. */
  index: number;
}

/** "namespace/lock", or "lock" in the namespace "default". Several locks are granted all or none. */
export type Names = string | readonly string[];

/**
 * A client of one cluster. Any number of requests can share it.
 *
 * Work may block the event loop, as with execSync: a worker thread then renews the locks. If the system allows no
 * such thread, a loop that is blocked for more than about half the TTL loses them.
 */
export class Client {
  /** Connects to no node yet. Throws a TypeError if an option, a variable or a file is unusable. */
  constructor(options?: ClientOptions);

  /**
   * Waits for the lock, runs the callback, and releases the lock after the callback has settled. Settles as the
   * callback did, but rejects with a LockLostError if the lock was not held to the end.
   *
   * Acquire a lock once, and pass it to your helpers, because a second exclusive call for it waits for the first. A
   * helper calls `lock.signal.throwIfAborted()`, and sends `lock.token` with each write. Await all helpers before the
   * callback settles, also after an error. `Promise.allSettled` does that, but `Promise.all` does not.
   *
   * A shared call in the callback of the same shared lock would wait for itself once a writer has queued. It then
   * borrows the enclosing lock: it has the same fencing token, and is lost with it. Any other wait for an enclosing
   * lock warns that it may wait for itself. The call still waits, which is right for a background task that the
   * callback does not await.
   */
  request<T>(names: Names, callback: (lock: Lock) => T): Promise<Awaited<T>>;
  request<T>(
    names: Names,
    options: RequestOptions & { ifAvailable?: false },
    callback: (lock: Lock) => T,
  ): Promise<Awaited<T>>;
  request<T>(names: Names, options: RequestOptions, callback: (lock: Lock | null) => T): Promise<Awaited<T>>;

  /**
   * Like `request`, but the lock is held until its `release`, or until close(). If one of several locks is lost, the
   * others are released immediately, and record a failure.
   */
  acquire(names: Names, options?: RequestOptions & { ifAvailable?: false }): Promise<HeldLock>;
  acquire(names: Names, options: RequestOptions): Promise<HeldLock | null>;

  /**
   * Runs a scheduled job on one of the hosts that start it, and records how it has ended in the lock's history. It
   * waits for the cluster, but never for its turn. A holder that has just died looks like a live one, so a refused call
   * may watch the holder until that renews, ends, or has been silent for its TTL.
   *
   * Resolves to true if the job has run; an unconfirmed release is only a warning. Resolves to false if another run has
   * the lock or has succeeded. Otherwise it rejects: with the job's error, the reason of a cancellation, a
   * LockLostError, a JobBlockedError, or the LockdError of an outage.
   *
   * The job must return a promise of all its work. If it throws, the history gets the status 1 and the error's class,
   * but not its message. A failure that the job has given to `lock.report` is recorded instead. If the job then
   * returns, the call rejects with a LockdError whose code is "job_failed", and the hold stays.
   */
  runJob(name: string, options: JobOptions, job: (lock: Lock) => unknown): Promise<boolean>;

  /** Returns who holds a lock and who waits for it. Rejects if no node responds within 10 seconds. */
  state(name: string, options?: { signal?: AbortSignal }): Promise<LockState>;

  /**
   * Yields the state of a lock, and again after each change; quick changes may be yielded as one. It keeps trying while
   * no node responds. It throws the reason of `signal`, or a ClientClosedError after close().
   */
  watch(name: string, options?: { signal?: AbortSignal }): AsyncGenerator<LockState, void, void>;

  /**
   * Runs the callback whenever this client holds the lock, and queues again when the callback has returned or the lock
   * was lost. Resolves after `signal` or close() has stopped it. Rejects if the callback throws while it still leads.
   * If the callback keeps returning immediately, it warns, and pauses for a second between terms.
   *
   * If the lock cannot be renewed, `lock.signal` aborts five seconds before a successor can start, or a sixth of the
   * TTL if that is less. Each step of the callback should be shorter.
   */
  lead(name: string, callback: (lock: Lock) => unknown): Promise<void>;
  lead(name: string, options: LeadOptions, callback: (lock: Lock) => unknown): Promise<void>;

  /**
   * Cancels all waits and aborts the signals of all locks. Resolves when the callbacks have settled and their locks are
   * released, so a callback must not await it. The client cannot be used again.
   */
  close(): Promise<void>;
}

/** A refusal by the cluster, or a failure to reach it. */
export class LockdError extends Error {
  constructor(message: string, details?: { code?: string; status?: number; cause?: unknown });
  /**
   * The REST API's error code, "lock_lost", "job_blocked", "job_failed" or "client_closed". It is "" for a response
   * that is not from lockd.
   */
  readonly code: string;
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;
}

/** Others held the lock until `waitMs` was over. */
export class LockHeldError extends LockdError {
  constructor(message: string, holders?: Holder[], closedForMs?: number, reserved?: boolean);
  /** Empty if nobody holds the lock, as during a lock-delay. */
  readonly holders: Holder[];
  /** The rest of a lock-delay, or 0. */
  readonly closedForMs: number;
  /** Whether a request for several locks is being decided. */
  readonly reserved: boolean;
}

/**
 * `runJob` did not run the job, and no other run is known to do the work. The message says why. For example, the last
 * run has failed, the holder is no run of the job or is silent and may still be working, the lock has only waiters, a
 * proxy drops the header Lockd-Job, or the cluster cannot tell.
 */
export class JobBlockedError extends LockdError {
  constructor(message: string, cause?: unknown);
}

/** The lock was taken away or not renewed in time. If the callback threw another error, that is the `cause`. */
export class LockLostError extends LockdError {
  constructor(message: string, cause?: unknown);
  /** Whether an operator has ended the wait for the lock, so that the work should not be tried again. */
  readonly forced: boolean;
}

/** A newer request with `supersede` has taken the place of this one. A retry would cancel that request. */
export class SupersededError extends LockdError {
  constructor(message: string, supersededBy?: Successor);
  readonly supersededBy: Successor;
}

/** close() was called. */
export class ClientClosedError extends LockdError {
  constructor();
}
