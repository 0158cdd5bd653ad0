"use strict";

const { randomUUID } = require("node:crypto");
const { setMaxListeners } = require("node:events");
const { now } = require("./clock");
const { LockdError, LockLostError } = require("./errors");
const { Failure, FailureLog } = require("./failure");
const { Grant } = require("./grant");
const { CALL_TIMEOUT_MS, pauseAfter } = require("./retry");
const { WaitPlan } = require("./wait-plan");
const { withdraw } = require("./withdraw");

/** @typedef {import("./transport").Outcome} Outcome */

// How long a bounded wait continues after its end if no node responds, and when any other wait reports that.
const NO_RESPONSE_MS = 10000;
// Well below the two minutes for which a cluster remembers that a key was superseded.
const MAX_UNCONFIRMED_MS = 90000;
// Node fires a longer timer immediately.
const MAX_TIMER_MS = 2 ** 31 - 1;

/**
 * @typedef {object} Environment
 * @property {import("./transport").Transport} transport
 * @property {(warning: LockdError) => void} warn
 * @property {(cleanup: Promise<LockdError | null>) => void} addCleanup takes work that outlives the call
 */

/** One wait for locks: overlapping requests with one Idempotency-Key, which share one place in the queue. */
class Acquisition {
  /**
   * @param {Environment} environment
   * @param {import("./grant").Want} want
   * @param {(grant: Grant) => void} resolve
   * @param {(reason: unknown) => void} reject
   */
  constructor(environment, want, resolve, reject) {
    this.environment = environment;
    this.nodes = environment.transport.nodes;
    this.want = want;
    this.resolve = resolve;
    this.reject = reject;
    this.action = `lock ${want.names.join(", ")}`;
    this.plan = new WaitPlan(now(), want.waitMs, want.supersede);
    this.request = this.buildRequest();
    /** Aborts when the acquisition is over. */
    this.connections = new AbortController();
    setMaxListeners(0, this.connections.signal);
    /** @type {import("./nodes").Node[]} The nodes of the open requests. */
    this.openNodes = [];
    /** @type {Failure | null} The last lock_held. */
    this.refusal = null;
    /** Until when the key was certainly not superseded. */
    this.confirmedAt = now();
    this.log = new FailureLog();
    this.failuresInRow = 0;
    /** Responses in a row that ask for a retry after the end of the wait. */
    this.closedResponses = 0;
    /** @type {number | null} Since when all requests have failed without waiting; Infinity after the warning. */
    this.failingSince = null;
    /** @type {NodeJS.Timeout | undefined} */
    this.requestTimer = undefined;
    /** @type {NodeJS.Timeout | undefined} */
    this.endTimer = undefined;
  }

  start() {
    if (this.want.waitMs + NO_RESPONSE_MS <= MAX_TIMER_MS) {
      this.endTimer = setTimeout(() => {
        this.giveUp((this.refusal || this.log).toError(this.action));
      }, this.want.waitMs + NO_RESPONSE_MS);
    }
    this.sendRequest();
  }

  /**
   * Names go in the body or the query, where no proxy changes them.
   * @private
   * @returns {import("./transport").Request}
   */
  buildRequest() {
    const { locks, mode, limit, permits, slots, pool, supersede, metadata, owner, ttlMs } = this.want;
    const terms = { mode, limit, permits, slots, pool };
    const options = { ttl: `${ttlMs}ms`, wait: `${this.plan.requestWaitMs}ms`, owner, metadata };
    if (supersede) { // which multi-locks refuse
      const [{ namespace, lock }] = locks;
      const path = `/v1/namespaces/${encodeURIComponent(namespace)}/locks/-/acquire?lock=${encodeURIComponent(lock)}`;
      return { path, key: randomUUID(), body: { ...terms, ...options, supersede } };
    }
    const body = { locks: locks.map((name) => ({ ...name, ...terms })), ...options };
    return { path: "/v1/multilock/acquire", key: randomUUID(), body };
  }

  /**
   * Sends the request to a node that has none of the open ones, and plans the next.
   * @private
   */
  sendRequest() {
    if (!this.log.mayBeDone && !this.refusal && this.openNodes.length === 0) {
      this.confirmedAt = now(); // no earlier request can have been superseded
    }
    if (this.want.supersede && now() > this.confirmedAt + MAX_UNCONFIRMED_MS) {
      // If the key is superseded and forgotten, one more request would cancel its successor.
      const why = `it may have been superseded: no node has confirmed the wait for ${MAX_UNCONFIRMED_MS} ms`;
      this.giveUp(new LockdError(`${this.action}: ${why}${this.log.explain()}`, { code: "outcome_unknown" }));
      return;
    }
    const { request, connections } = this;
    const node = this.nodes.choose(this.openNodes);
    const nextAt = this.plan.nextRequestAt(now(), this.openNodes.length === 0);
    if (nextAt !== null) {
      this.sendAfter(nextAt - now());
    }
    this.openNodes.push(node);
    this.environment.transport.send(node, request, this.plan.requestWaitMs + CALL_TIMEOUT_MS, connections.signal)
      .then((outcome) => {
        if (request === this.request && !connections.signal.aborted) {
          this.openNodes.splice(this.openNodes.indexOf(node), 1);
          this.handleOutcome(outcome);
        }
      })
      .catch((error) => this.giveUp(error));
  }

  /**
   * @private
   * @param {number} ms
   */
  sendAfter(ms) {
    clearTimeout(this.requestTimer);
    this.requestTimer = setTimeout(() => this.sendRequest(), Math.max(Math.ceil(ms), 0));
  }

  /**
   * @private
   * @param {Outcome} outcome
   */
  handleOutcome(outcome) {
    const { node, sentAt, failure } = outcome;
    if (failure) {
      this.handleFailure(failure, sentAt);
      return;
    }
    const grant = Grant.from(this.want, outcome);
    if (!grant) {
      this.handleFailure(new Failure(node, 200, { detail: "the response does not grant the requested locks" }), sentAt);
    } else if (now() >= grant.deadline) {
      // A retry shows whether the grant still stands.
      this.handleFailure(new Failure(node, 0, { detail: "the grant arrived too late to be relied on" }), sentAt);
    } else {
      this.nodes.prefer(node); // the current node may be one that hangs
      this.stop();
      this.resolve(grant);
    }
  }

  /**
   * @private
   * @param {Failure} failure
   * @param {number} sentAt
   */
  handleFailure(failure, sentAt) {
    const isHeld = failure.code === "lock_held";
    if (isHeld) {
      this.refusal = failure;
      this.log.latest.delete(failure.node);
      this.confirmedAt = Math.max(this.confirmedAt, Math.min(sentAt + this.plan.requestWaitMs, now()));
    } else if (failure.isEnded && this.want.supersede) {
      // Under a new key, the request would cancel the newer ones that wait by now.
      const reason = "the grant ended before it arrived, and newer requests may be waiting";
      this.giveUp(new LockLostError(`${this.action}: ${reason}`), true);
      return;
    } else if (failure.isEnded) {
      // The key stands for a grant that ended before its response arrived.
      this.request = this.buildRequest();
      this.openNodes = [];
    } else if (failure.isRetryable) {
      this.log.add(failure);
    } else {
      this.giveUp(failure.toError(this.action));
      return;
    }
    this.countClosedResponses(failure);
    const wrongCluster = this.log.wrongCluster(this.nodes.order);
    if (wrongCluster && this.openNodes.length === 0) {
      this.giveUp(wrongCluster.toError(this.action));
    } else if (this.refusal && this.plan.isOver(now())) {
      this.giveUp(this.refusal.toError(this.action), isHeld);
    } else if (this.closedResponses >= this.nodes.size && this.openNodes.length === 0) {
      this.giveUp(failure.toError(this.action));
    } else {
      this.planRetry(failure, now() - sentAt > CALL_TIMEOUT_MS);
    }
  }

  /**
   * After a restore, a cluster grants nothing for a while. If that outlasts the wait, the call fails as soon as each
   * node has said so: one alone may be behind the others.
   * @private
   * @param {Failure} failure
   */
  countClosedResponses(failure) {
    if (failure.wasSent) {
      const isClosed = failure.code === "unavailable" && now() + failure.retryAfterMs > this.plan.end + NO_RESPONSE_MS;
      this.closedResponses = isClosed ? this.closedResponses + 1 : 0;
    }
  }

  /**
   * @private
   * @param {Failure} failure
   * @param {boolean} hasWaited whether the request was open for long enough to have been in the queue
   */
  planRetry(failure, hasWaited) {
    const isHeld = failure.code === "lock_held";
    this.warnOfOutage(isHeld || (hasWaited && failure.wasSent));
    if ((isHeld && this.openNodes.length > 0) || (hasWaited && this.openNodes.length > 1)) {
      return; // the others keep the place in the queue
    }
    // A proxy may end each request after a while. The next one must follow immediately to keep the place.
    this.failuresInRow = hasWaited ? 1 : this.failuresInRow + 1;
    const retryAfterMs = this.closedResponses > 0 ? 0 : failure.retryAfterMs;
    this.sendAfter(pauseAfter(this.failuresInRow, this.nodes.size, retryAfterMs));
  }

  /**
   * Without a warning, a wrong address or CA would look like a lock that is never free.
   * @private
   * @param {boolean} mayHaveQueued
   */
  warnOfOutage(mayHaveQueued) {
    if (mayHaveQueued || this.openNodes.length > 0) {
      this.failingSince = null;
    } else if (this.failingSince === null) {
      this.failingSince = now();
    } else if (now() - this.failingSince > NO_RESPONSE_MS) {
      this.failingSince = Infinity;
      this.environment.warn(this.log.toError(`still trying to ${this.action}`));
    }
  }

  /**
   * Rejects, and cleans up in the background if a request may still be granted.
   * @param {unknown} reason
   * @param {boolean} [isRefused] whether the cluster has just confirmed that the key has no grant
   */
  giveUp(reason, isRefused = false) {
    if (this.connections.signal.aborted) {
      return;
    }
    this.stop();
    if (this.openNodes.length > 0 || (this.log.mayBeDone && !isRefused)) {
      this.environment.addCleanup(withdraw(this.environment.transport, this.want, this.request));
    }
    this.reject(reason);
  }

  /** @private */
  stop() {
    clearTimeout(this.requestTimer);
    clearTimeout(this.endTimer);
    this.connections.abort();
  }
}

/**
 * Waits for locks.
 * @param {Environment} environment
 * @param {import("./grant").Want} want
 * @param {AbortSignal} signal of this call alone; it rejects the wait with its reason
 * @returns {Promise<Grant>}
 */
function acquire(environment, want, signal) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const acquisition = new Acquisition(environment, want, resolve, reject);
    signal.addEventListener("abort", () => acquisition.giveUp(signal.reason));
    acquisition.start();
  });
}

module.exports = { acquire };
