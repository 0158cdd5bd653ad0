"use strict";

const dns = require("node:dns");
const os = require("node:os");
const path = require("node:path");
const { AddressFile } = require("./address-file");
const { addressFile, parseAddresses } = require("./addresses");
const { shuffled } = require("./any");
const { Block } = require("./block");
const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { ClusterCheck } = require("./cluster");
const { tlsSource, tokenSource } = require("./credentials");
const { Crowd } = require("./crowd");
const { ClientClosedError, LockdError, LockLostError } = require("./errors");
const { Heartbeats } = require("./heartbeat");
const { LateWithdrawals } = require("./late-withdrawals");
const { Loan } = require("./loan");
const { NestedCall, mayBorrow, warnOfSelfWait } = require("./nested");
const { NodeList } = require("./nodes");
const { modeOf, parseName } = require("./options");
const { OutageWarnings } = require("./outage");
const { acquireInTurn } = require("./queue");
const { clearRealTimeout, queueRealMicrotask, setRealTimeout } = require("./real-time");
const { release, releaseAfterMargin } = require("./release");
const { Renewer, ttlClassOf } = require("./renewer");
const { Scope } = require("./scope");
const { isSwitchedOn } = require("./settings");
const { link } = require("./signals");
const { SupersedeOrder } = require("./supersede");
const { Transport } = require("./transport");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./grant").Grant} Grant */
/** @typedef {import("./grant").Want} Want */
/** @typedef {import("./lock").Holder} Holder */
/** @typedef {{isJob?: boolean, maxOutageMs?: number, stopMarginMs?: number}} InternalOptions */
/** @typedef {import("../lockd").RequestOptions & InternalOptions} Options */

const DEFAULT_TTL_MS = 30000;
const SLOW_CLOSE_MS = 10000;

/** @param {LockdError} warning */
function emitWarning(warning) {
  try {
    process.emitWarning(warning);
  } catch (error) {
    // Jest runs tests in a context with its own Error class, whose instances Node refuses here.
    if (Reflect.get(Object(error), "code") !== "ERR_INVALID_ARG_TYPE") {
      throw error;
    }
    process.emitWarning(warning.message, warning.name);
  }
}

/** The state of one Client, from its construction to close(). */
class Session {
  /** @param {import("../lockd").ClientOptions} options */
  constructor(options) {
    const addresses = parseAddresses(options.addrs);
    const onWarning = options.onWarning || emitWarning;
    /** @type {(warning: LockdError) => void} A handler that throws cannot disturb renewals or releases. */
    this.warn = (warning) => queueRealMicrotask(() => onWarning(warning));
    const warnOf = (/** @type {string} */ problem) => this.warn(new LockdError(problem));
    this.owner = options.owner === undefined ? defaultOwner() : options.owner;
    this.ttlMs = Math.round(options.ttlMs || DEFAULT_TTL_MS);
    const tokens = tokenSource(options, addresses, warnOf);
    const file = addressFile(options.addrs);
    const source = file && AddressFile.of(file, addresses, tokens.current() !== "", warnOf);
    const isShuffled = options.shuffle ?? isSwitchedOn("LOCKD_SHUFFLE_ADDRS");
    this.transport = new Transport(
      new NodeList(addresses, options.lookup || dns.lookup, isShuffled, source),
      tokens,
      tlsSource(options, addresses, warnOf),
      new ClusterCheck(options.clusterId, warnOf),
      new Crowd(options.localQueue ?? true),
    );
    /** @type {import("./acquire").Environment} */
    this.environment = {
      transport: this.transport,
      outages: new OutageWarnings(this.warn),
      lateWithdrawals: new LateWithdrawals(this.transport),
      addCleanup: (cleanup) => this.track(cleanup.then((problem) => problem && this.warn(problem))),
    };
    this.heartbeats = new Heartbeats(this.transport, Boolean(options.lookup), this.warn);
    this.supersedeOrder = new SupersedeOrder(this.environment);
    /** @type {Map<number, Renewer>} */
    this.renewers = new Map();
    /** @type {Set<Cancellation>} What close() aborts. */
    this.controllers = new Set();
    /** @type {Set<Promise<unknown>>} What close() waits for. They never reject. */
    this.tasks = new Set();
    /** @type {Promise<void> | null} */
    this.closing = null;
  }

  /**
   * Runs a call with a signal that aborts with the caller's, or on close().
   * @template T
   * @param {Signal | undefined} callerSignal
   * @param {(signal: Signal) => Promise<T>} call must not throw
   * @returns {Promise<T>}
   */
  run(callerSignal, call) {
    if (this.closing) {
      return Promise.reject(new ClientClosedError());
    }
    const controller = new Cancellation();
    const unlink = link(callerSignal, controller);
    this.controllers.add(controller);
    return this.track(call(controller), () => {
      this.controllers.delete(controller);
      unlink();
    });
  }

  /**
   * Makes close() wait for a task.
   * @template T
   * @param {Promise<T>} task
   * @param {() => void} [onSettled]
   * @returns {Promise<T>}
   */
  track(task, onSettled) {
    const forget = () => {
      this.tasks.delete(settled);
      onSettled?.();
    };
    /** @type {Promise<unknown>} */
    const settled = task.then(forget, forget);
    this.tasks.add(settled);
    return task;
  }

  /**
   * @param {import("../lockd").Names} names
   * @param {Options} options
   * @param {Signal} signal
   * @returns {Promise<Grant>} for hold
   */
  acquire(names, options, signal) {
    const scope = new Scope(this);
    return this.acquireAtCluster(this.buildWant(names, options, scope), scope, signal);
  }

  /**
   * @param {import("../lockd").Names} names
   * @param {Options} options
   * @param {Signal} signal
   * @returns {Promise<Holder>} for hold
   */
  acquireOrBorrow(names, options, signal) {
    const scope = new Scope(this);
    const want = this.buildWant(names, options, scope);
    if (!scope.isEmpty && mayBorrow(want)) {
      return new NestedCall(this, want, scope, signal).run();
    }
    return this.acquireAtCluster(want, scope, signal);
  }

  /**
   * @param {Want} want
   * @param {Scope} scope
   * @param {Signal} signal
   * @returns {Promise<Grant>}
   */
  acquireAtCluster(want, scope, signal) {
    warnOfSelfWait(want, scope, this.warn);
    this.transport.nodes.resolveAhead();
    return want.supersede ? this.supersedeOrder.acquire(want, signal) : acquireInTurn(this.environment, want, signal);
  }

  /**
   * @private
   * @param {import("../lockd").Names} nameOrNames
   * @param {Options} options
   * @param {Scope} scope
   * @returns {Want}
   */
  buildWant(nameOrNames, options, scope) {
    const names = [nameOrNames].flat();
    if (names.length === 0) {
      throw new TypeError("no lock is named");
    }
    const { rank, supersede = rank !== undefined } = options;
    if (rank !== undefined && !supersede) {
      throw new TypeError("the option supersede cannot be false with a rank");
    }
    if (supersede && names.length > 1) {
      throw new TypeError(`the option ${rank === undefined ? "supersede" : "rank"} needs a single lock`);
    }
    const { limit, permits, slots, pool, metadata, waitMs = options.ifAvailable ? 0 : Infinity } = options;
    const { owner = this.owner, ttlMs = this.ttlMs, holdMs = 0, maxOutageMs = 0, stopMarginMs } = options;
    const want = {
      names, locks: names.map(parseName), mode: modeOf(options), limit, permits, owner, waitMs, supersede, rank,
      ttlMs: Math.round(ttlMs),
      holdMs: Math.round(holdMs),
      isJob: options.isJob,
      maxOutageMs,
      stopMarginMs,
      slots,
      // Copies, because retries must have the same body.
      pool: pool && [...pool],
      metadata: metadata && { ...metadata },
      heldLeases: scope.heldLeases,
    };
    return options.any ? shuffled(want) : want;
  }

  /**
   * @param {number} ttlMs
   * @returns {Renewer}
   */
  renewerFor(ttlMs) {
    const ttlClass = ttlClassOf(ttlMs);
    const renewer = this.renewers.get(ttlClass) || new Renewer(this.transport, ttlClass, this.warn);
    this.renewers.set(ttlClass, renewer);
    return renewer;
  }

  /**
   * Keeps the locks of a call until the callback has settled, and then releases those that nobody else uses.
   * @template T
   * @param {Holder} holder
   * @param {(block: Block) => T} callback
   * @param {Signal} signal of the call: if it has aborted, the callback does not run
   * @returns {Promise<Awaited<T>>}
   */
  async hold(holder, callback, signal) {
    const block = new Block(this, holder);
    const own = holder instanceof Loan ? holder.own : holder;
    if (own) {
      this.renewerFor(own.want.ttlMs).add(own);
      this.heartbeats.start(own);
    }
    this.controllers.add(holder.work);
    /** @type {PromiseSettledResult<Awaited<T>>} */
    let result;
    try {
      // Either may have aborted since the grant arrived.
      signal.throwIfAborted();
      holder.check(now());
      holder.work.throwIfAborted();
      if (own) {
        own.holdUntil = now() + own.want.holdMs;
      }
      result = { status: "fulfilled", value: await callback(block) };
    } catch (reason) {
      result = { status: "rejected", reason };
    }
    block.end();
    const lost = await this.finish(holder, signal);
    if (lost) {
      const cause = result.status === "rejected" ? result.reason : lost;
      throw cause === lost ? cause : new LockLostError(lost.message, cause);
    }
    if (result.status === "rejected") {
      throw result.reason;
    }
    return result.value;
  }

  /**
   * Ends a call's use of its locks. The last user of a grant releases it, and so learns of a loss that only the release
   * reveals. The others do not wait.
   * @param {Holder} holder
   * @param {Signal} signal of the call
   * @returns {Promise<LockLostError | null>} never rejects
   */
  async finish(holder, signal) {
    holder.finish();
    this.controllers.delete(holder.work);
    let { lost } = holder;
    const unused = holder.grants.filter((grant) => !grant.isInUse);
    for (const grant of unused) {
      grant.releasing = grant.releasing || this.releaseGrant(grant, signal);
    }
    for (const grant of unused) {
      await grant.releasing;
      lost = lost || grant.lost;
    }
    return lost;
  }

  /**
   * @private
   * @param {Grant} grant
   * @param {Signal} signal
   */
  async releaseGrant(grant, signal) {
    this.renewerFor(grant.want.ttlMs).remove(grant);
    grant.heartbeat?.stop();
    const { marginEndsAt } = grant;
    if (marginEndsAt === null) {
      const problem = await release(this.transport, grant, signal);
      if (problem) {
        this.warn(problem);
      }
    } else if (!this.closing) {
      this.environment.addCleanup(
        this.run(undefined, (closing) => releaseAfterMargin(this.transport, grant, marginEndsAt, closing)),
      );
    }
  }

  /** @returns {Promise<void>} */
  close() {
    if (!this.closing) {
      // Set before any abort listener runs, because one may call the client.
      this.closing = Promise.resolve().then(() => this.drain());
      const reason = new ClientClosedError();
      for (const controller of this.controllers) {
        controller.abort(reason);
      }
    }
    return this.closing;
  }

  /** @private */
  async drain() {
    const timer = setRealTimeout(() => {
      const names = [...this.renewers.values()].flatMap((renewer) => [...renewer.grants])
        .flatMap((grant) => grant.want.names).join(", ");
      if (names !== "") {
        const advice = "a callback should return when lock.signal aborts, and must not await close()";
        this.warn(new LockdError(`close() still waits for the callbacks of ${names}: ${advice}`));
      }
    }, SLOW_CLOSE_MS, { ref: false });
    while (this.tasks.size > 0) {
      await Promise.all(this.tasks);
    }
    clearRealTimeout(timer);
    this.environment.lateWithdrawals.close();
    this.transport.close();
  }
}

/** @returns {string} */
function defaultOwner() {
  return `${path.basename(process.argv[1] || "node")} on ${os.hostname()}`;
}

module.exports = { Session };
