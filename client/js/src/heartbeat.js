"use strict";

// A job may block the event loop for longer than its TTL, as with execSync. Its minimum hold keeps the lock, but other
// hosts would find it silent, and report it dead. So a worker thread stands by, and sends keepalives while this thread
// does not. They are only signs of life:
//
// - The worker tells this thread nothing, so the grant's deadline, and with it the loss of the lock, is as without it.
// - It stops one TTL before that deadline, so the lease lasts no longer than the cluster has promised anyway.
// - It dies with the process, so a crashed job falls silent.

const fs = require("node:fs");
const path = require("node:path");
const { Worker } = require("node:worker_threads");
const { now, threadOffset } = require("./clock");
const { LockdError, messageOf } = require("./errors");
const { clearRealTimeout, setBackgroundTimeout } = require("./real-time");
const { termsOf } = require("./ttl-keepalive");

/**
 * What the worker needs to reach a client's cluster as the client does.
 * @typedef {object} Access
 * @property {import("./nodes").Node[]} nodes
 * @property {boolean} hasCustomLookup
 * @property {import("./credentials").TokenState} token
 * @property {import("./credentials").TLSState | null} tls
 * @property {string} clusterId
 */

/**
 * Its times are on the clock that threads share: see threadOffset.
 * @typedef {object} Order
 * @property {number} clientId
 * @property {Access} access
 * @property {import("./ttl-keepalive").LeaseTerms} terms
 * @property {number} firstAt when the job's own renewal is late
 * @property {number} until no keepalive is sent later
 */

/** @typedef {{jobId: number, order: Order | null}} Message It replaces the job's earlier order. */

// Beside a bundle, this must not be the name of one of the application's files.
const WORKER_FILE = "lockd-heartbeat-worker.js";
// Frequent jobs share a worker, because its start takes tens of milliseconds.
const IDLE_MS = 10000;
// V8 aborts the whole process if it cannot reserve address space for a worker, as under "ulimit -v". With this code
// range, a worker takes about 350 MB, mostly for the arenas of malloc.
const CODE_RANGE_MB = 16;
const MIN_FREE_ADDRESS_SPACE = 512 << 20;

let lastId = 0;
/** @type {Standby | null} Serves all clients. */
let standby = null;

/** @returns {number} how many more bytes the process may map, or Infinity if no limit is known */
function freeAddressSpace() {
  if (!fs.existsSync("/proc/self/limits")) {
    return Infinity;
  }
  const limit = /^Max address space +(\d+)/m.exec(fs.readFileSync("/proc/self/limits", "latin1"));
  const usedKB = limit && /^VmSize:\s+(\d+)/m.exec(fs.readFileSync("/proc/self/status", "latin1"));
  return limit && usedKB ? Number(limit[1]) - Number(usedKB[1]) * 1024 : Infinity;
}

/**
 * @param {import("./grant").Grant} grant
 * @returns {{first: number, last: number}} between which times the worker sends keepalives, unless the job renews
 */
function keepaliveTimes({ renewAt, deadline, want: { ttlMs } }) {
  return { first: renewAt + ttlMs / 6, last: deadline - ttlMs }; // at first, half of the TTL is left for a failover
}

/** The worker thread. It never keeps the process alive. */
class Standby {
  /** Throws if the thread cannot start. */
  constructor() {
    if (freeAddressSpace() < MIN_FREE_ADDRESS_SPACE) {
      throw new Error("the limit on virtual memory (ulimit -v) leaves too little room");
    }
    /** @type {Set<number>} */
    this.jobs = new Set();
    /** @type {unknown} Why the worker has failed, if it has. */
    this.failure = undefined;
    /** @type {((error: unknown) => void) | undefined} */
    this.onFailure = undefined;
    /** @type {import("./real-time").Timer | undefined} */
    this.idleTimer = undefined;
    // The modules that the application preloads must not run a second time.
    const options = { execArgv: [], env: { ...process.env, NODE_OPTIONS: "" }, stdout: true, stderr: true };
    const resourceLimits = { codeRangeSizeMb: CODE_RANGE_MB };
    this.worker = new Worker(path.join(__dirname, WORKER_FILE), { ...options, resourceLimits });
    this.worker.on("error", (error) => {
      this.stop();
      this.failure = error;
      this.onFailure?.(error);
    });
    this.worker.unref();
  }

  /**
   * @param {number} jobId
   * @param {Order} order
   */
  set(jobId, order) {
    clearRealTimeout(this.idleTimer);
    this.jobs.add(jobId);
    this.worker.postMessage({ jobId, order });
  }

  /**
   * Reports a failure of the worker, now or later. A job that blocks from its start can end before this thread learns
   * of the failure. Only the latest listener is kept, because one warning is enough.
   * @param {(error: unknown) => void} onFailure
   */
  whenFailed(onFailure) {
    this.onFailure = onFailure;
    if (this.failure) {
      onFailure(this.failure);
    }
  }

  /** @param {number} jobId */
  delete(jobId) {
    if (!this.jobs.delete(jobId)) {
      return;
    }
    this.worker.postMessage({ jobId, order: null });
    if (this.jobs.size === 0) {
      this.idleTimer = setBackgroundTimeout(() => this.stop(), IDLE_MS, { ref: false });
    }
  }

  /** @private */
  stop() {
    clearRealTimeout(this.idleTimer);
    if (standby === this) {
      standby = null;
      this.worker.terminate();
    }
  }
}

/** The signs of life of one client's jobs. */
class Heartbeats {
  /**
   * @param {import("./transport").Transport} transport
   * @param {boolean} hasCustomLookup
   * @param {(warning: LockdError) => void} warn
   */
  constructor(transport, hasCustomLookup, warn) {
    this.clientId = ++lastId;
    this.transport = transport;
    this.hasCustomLookup = hasCustomLookup;
    this.warn = warn;
    this.hasWarned = false;
  }

  /**
   * Has the worker stand by for a job. It starts without the help of this thread, so the job may block immediately.
   * @param {import("./grant").Grant} grant
   * @returns {() => void} ends that
   */
  start(grant) {
    const jobId = ++lastId;
    /** @type {Standby} */
    let own;
    /** @type {unknown} */
    let startError;
    let neededAt = Infinity; // when the worker has to send its first keepalive
    // Most jobs never need the worker, and under cron each warning is a mail.
    const warnIfMissed = () => {
      const wasNeeded = now() >= neededAt;
      neededAt = Infinity;
      if (wasNeeded && startError) {
        this.warnOnce(grant, startError);
      } else if (wasNeeded) {
        own.whenFailed((error) => this.warnOnce(grant, error));
      }
    };
    const stop = () => {
      grant.onRenewal = null;
      own?.delete(jobId);
      warnIfMissed();
    };
    const update = () => {
      warnIfMissed();
      const { first, last } = keepaliveTimes(grant);
      if (last <= now()) { // the hold is as good as over
        stop();
        return;
      }
      neededAt = first <= last ? first : Infinity;
      try {
        own = own || (standby = standby || new Standby());
        own.set(jobId, this.orderFor(grant));
        startError = undefined;
      } catch (error) {
        startError = error;
      }
    };
    grant.onRenewal = update;
    update();
    return stop;
  }

  /**
   * @private
   * @param {import("./grant").Grant} grant
   * @returns {Order}
   */
  orderFor(grant) {
    const { clientId, hasCustomLookup, transport: { nodes, tokens, tls, cluster } } = this;
    const { first, last } = keepaliveTimes(grant);
    const offset = threadOffset();
    return {
      clientId,
      access: {
        nodes: nodes.order, hasCustomLookup, token: tokens.state(), tls: tls.state(), clusterId: cluster.wanted,
      },
      terms: termsOf(grant),
      firstAt: first - offset,
      until: last - offset,
    };
  }

  /**
   * @private
   * @param {import("./grant").Grant} grant
   * @param {unknown} cause
   */
  warnOnce(grant, cause) {
    if (!this.hasWarned) {
      this.hasWarned = true;
      const problem = "without a worker thread, other hosts report a job dead if it blocks the event loop for its TTL";
      const advice = "raise ttlMs for such a job, and leave the package lockd out of bundles";
      this.warn(new LockdError(`job ${grant.want.names[0]}: ${problem}; ${advice}: ${messageOf(cause)}`, { cause }));
    }
  }
}

module.exports = { Heartbeats };
