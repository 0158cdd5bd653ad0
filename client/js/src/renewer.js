"use strict";

const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockdError, messageOf } = require("./errors");
const { Failure, FailureLog } = require("./failure");
const { needsPromise, showsRaisedTTL } = require("./job-promise");
const { CALL_TIMEOUT_MS, HEDGE_DELAY_MS } = require("./pace");
const { clearRealTimeout, setBackgroundTimeout } = require("./real-time");
const { pauseAfter, sendHedged } = require("./retry");
const { isObject } = require("./settings");
const { setPatientTimeout } = require("./timers");
const { renewWithTTL, termsOf } = require("./ttl-keepalive");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./grant").Grant} Grant */
/** @typedef {import("./nodes").Node} Node */

/**
 * The response to a keepalive, for one lease.
 * @typedef {import("./grant").Validity & {code?: string, lease?: string, ttl?: string, lost?: {reason?: string}[]}}
 *   Result
 */

// Timers stand still while the machine sleeps, and leases do not.
const CLOCK_CHECK_INTERVAL_MS = 1000;
const STEP_RETRY_MS = 50;
const MAX_BATCH = 1000;

/** Renews some of the grants, with its own requests, pauses and node. */
class Lane {
  constructor() {
    /** @type {Cancellation | null} Of the open request. */
    this.request = null;
    this.failuresInRow = 0;
    this.retryAt = 0;
    /** @type {Node | null} Null stands for the client's current node. */
    this.node = null;
  }

  /** @returns {Signal} */
  beginRequest() {
    this.request = new Cancellation();
    return this.request;
  }

  /** Cancels the open request, if there is one. */
  endRequest() {
    if (this.request) {
      this.request.abort();
    }
    this.request = null;
  }
}

/**
 * Renews grants with similar TTLs in batches, and loses those that it cannot keep. Its timer runs, and keeps the
 * process alive, only while there are grants.
 *
 * A lane retries after a few seconds, because the node may hang. But the network may only be slow, so a response that
 * arrives later still counts. Connections bounds the number of requests that stay open for it.
 */
class Renewer {
  /**
   * @param {import("./transport").Transport} transport
   * @param {number} ttlMs none of the grants has a shorter one
   * @param {(warning: LockdError) => void} warn
   */
  constructor(transport, ttlMs, warn) {
    this.warn = warn;
    this.transport = transport;
    this.ttlMs = ttlMs;
    /** @type {Set<Grant>} */
    this.grants = new Set();
    // Leases with an error of their own have their own lane, so a group without a leader does not delay the others.
    this.healthy = new Lane();
    this.failing = new Lane();
    /** @type {import("./real-time").Timer | undefined} */
    this.timer = undefined;
    this.stepAt = Infinity;
    this.hasWarned = false;
  }

  /** @param {Grant} grant */
  add(grant) {
    this.grants.add(grant);
    this.stepBy(Math.min(grant.renewAt, grant.deadline));
  }

  /** @param {Grant} grant */
  remove(grant) {
    this.grants.delete(grant);
    grant.ttlChange?.abort();
    if (this.grants.size > 0) {
      return;
    }
    clearRealTimeout(this.timer);
    this.stepAt = Infinity;
    this.healthy.endRequest();
    this.failing.endRequest();
    this.healthy = new Lane();
    this.failing = new Lane();
  }

  /**
   * Shortens the TTL of a lease immediately. Resolves when that has succeeded or was refused, when the grant's work is
   * aborted, or after a time. Retries then continue in the background.
   * @param {Grant} grant which has been added
   * @param {number} timeoutMs
   * @returns {Promise<void>}
   */
  shortenWithin(grant, timeoutMs) {
    return new Promise((resolve) => {
      const cancelTimeout = setPatientTimeout(resolve, timeoutMs);
      this.shortenTTL(grant, grant.work).then(cancelTimeout).then(resolve);
    });
  }

  /**
   * Makes sure that step runs no later than at a time.
   * @private
   * @param {number} time
   */
  stepBy(time) {
    const current = now();
    const at = Math.min(time, current + CLOCK_CHECK_INTERVAL_MS);
    if (at < this.stepAt) {
      clearRealTimeout(this.timer);
      this.stepAt = at;
      this.timer = setBackgroundTimeout(() => this.step(), Math.max(at - current, 0));
    }
  }

  /**
   * Nothing else tells idle work of its loss, so no error may end the steps, or keep them from the other grants.
   * @private
   */
  step() {
    clearRealTimeout(this.timer);
    this.stepAt = Infinity;
    try {
      const time = now();
      let next = Infinity;
      for (const grant of this.grants) {
        next = Math.min(next, this.stepGrant(grant, time));
      }
      if (this.grants.size > 0) {
        this.stepBy(Math.min(next, this.stepLane(this.healthy, time), this.stepLane(this.failing, time)));
      }
    } catch (error) {
      // stepBy needs the clock, which may be what has failed.
      this.timer = setBackgroundTimeout(() => this.step(), STEP_RETRY_MS);
      this.warnOnce(error);
    }
  }

  /**
   * @private
   * @param {Grant} grant
   * @param {number} time
   * @returns {number} when it needs the next step
   */
  stepGrant(grant, time) {
    try {
      if (grant.check(time)) {
        return Math.min(grant.deadline, this.stepTTL(grant, time));
      }
      grant.reportLoss();
      this.remove(grant);
      return Infinity;
    } catch (error) {
      this.warnOnce(error);
      return time + STEP_RETRY_MS;
    }
  }

  /**
   * @private
   * @param {unknown} cause
   */
  warnOnce(cause) {
    if (!this.hasWarned) {
      this.hasWarned = true;
      this.warn(new LockdError(`the renewal of locks has met an error, and continues: ${messageOf(cause)}`, { cause }));
    }
  }

  /**
   * Starts to shorten the TTL of a lease, or to extend its promise, if that is due.
   * @private
   * @param {Grant} grant
   * @param {number} time
   * @returns {number} when it needs the next step
   */
  stepTTL(grant, time) {
    if (!grant.hasLongTTL && !needsPromise(grant, time)) {
      return Infinity;
    }
    if (time >= grant.shortenAt) {
      grant.ttlChange = new Cancellation(); // a job that was told to stop still needs its lock, and its own TTL
      if (grant.hasLongTTL) {
        this.shortenTTL(grant, grant.ttlChange);
      } else {
        this.extendPromise(grant, grant.ttlChange);
      }
    }
    return grant.shortenAt;
  }

  /**
   * Raises a job's TTL, and lowers it again. See job-promise.js.
   * @private
   * @param {Grant} grant
   * @param {Signal} signal
   * @returns {Promise<void>}
   */
  extendPromise(grant, signal) {
    grant.shortenAt = Infinity;
    return this.changeTTL(grant, grant.promiseMs, signal).catch((error) => this.warnOnce(error)).then(() => {
      grant.hasLongTTL = true; // a request that has failed may still have raised the TTL
      return this.shortenTTL(grant, signal);
    });
  }

  /**
   * Gives a lease the TTL of its lock in place of the hold, which also renews it. The cluster keeps earlier promises.
   * @private
   * @param {Grant} grant
   * @param {Signal} signal
   * @returns {Promise<void>}
   */
  shortenTTL(grant, signal) {
    grant.shortenAt = Infinity;
    return this.changeTTL(grant, grant.want.ttlMs, signal).then((isConfirmed) => {
      grant.hasLongTTL = !isConfirmed;
      grant.shortenAt = grant.nextShortening();
    }).catch((error) => {
      grant.shortenAt = 0; // the next step retries; the clock may be what has failed
      this.warnOnce(error);
    });
  }

  /**
   * @private
   * @param {Grant} grant
   * @param {number} ttlMs
   * @param {Signal} signal
   * @returns {Promise<boolean>} false if the change must be retried
   */
  async changeTTL(grant, ttlMs, signal) {
    const outcome = await renewWithTTL(this.transport, { ...termsOf(grant), ttlMs }, grant.want.ttlMs / 3, signal);
    if (outcome instanceof FailureLog) {
      return false;
    }
    const { node, sentAt, failure, body } = outcome;
    return applyResult(grant, node, sentAt, failure ? resultOfFailure(failure) : body);
  }

  /**
   * Starts the lane's keepalive if it is due.
   * @private
   * @param {Lane} lane
   * @param {number} time
   * @returns {number} when it needs the next step
   */
  stepLane(lane, time) {
    const isInLane = (/** @type {Grant} */ grant) => !grant.lost && grant.isFailing === (lane === this.failing);
    const members = [...this.grants].filter((grant) => isInLane(grant) && needsKeepalive(grant, time));
    if (lane.request || members.length === 0) {
      return Infinity;
    }
    members.sort((a, b) => a.renewAt - b.renewAt);
    const dueAt = Math.max(members[0].renewAt, lane.retryAt);
    if (dueAt > time) {
      return dueAt;
    }
    this.renew(lane, members.slice(0, MAX_BATCH)).catch((error) => {
      lane.endRequest(); // the next step retries
      this.warnOnce(error);
    });
    return Infinity;
  }

  /**
   * @private
   * @param {Lane} lane
   * @param {Grant[]} batch
   */
  async renew(lane, batch) {
    const { nodes } = this.transport;
    const first = lane.node && nodes.order.includes(lane.node) ? lane.node : nodes.choose();
    const leases = batch.map((grant) => grant.lease);
    /** @type {import("./transport").Request} */
    const request = {
      path: "/v1/leases/keepalive",
      body: { leases },
      isFromHolder: true,
      isInBackground: true,
      onLateSuccess: (outcome) => this.handleLateSuccess(batch, leases, outcome),
    };
    const limits = { hedgeMs: HEDGE_DELAY_MS, timeoutMs: Math.min(shortestTTL(batch) / 6, CALL_TIMEOUT_MS) };
    const signal = lane.beginRequest();
    // A second node that is cut off fails quickly, and must not cancel a first one that is only slow.
    const outcome = await sendHedged(this.transport, first, request, limits, signal, (candidate) => {
      return !candidate.failure && (candidate.node === first || !hasFailedResult(candidate.body.results));
    });
    const { node, sentAt, failure, body: { results } } = outcome;
    if (signal.aborted) {
      return;
    }
    lane.endRequest();
    if (areResultsOf(batch, results)) {
      const failed = batch.filter((grant, i) => !applyResult(grant, node, sentAt, results[i]));
      this.planRetries(lane, node, failed.length, batch.length);
    } else {
      const cause = failure || new Failure(node, 200, { detail: "the response is not that of a keepalive" });
      batch.forEach((grant) => grant.failures.add(cause));
      this.backOff(lane, node, cause.retryAfterMs);
    }
    this.step();
  }

  /**
   * Applies the results that nothing has outdated. The lane has already retried, so errors change nothing.
   * @private
   * @param {Grant[]} batch
   * @param {string[]} leases the secrets that were sent
   * @param {import("./transport").Outcome} outcome
   */
  handleLateSuccess(batch, leases, { node, sentAt, body: { results } }) {
    if (!areResultsOf(batch, results)) {
      return;
    }
    try {
      batch.forEach((grant, i) => {
        const isCurrent = grant.lease === leases[i] && sentAt > grant.renewedAt;
        if (isCurrent && !hasFailedResult([results[i]])) {
          applyResult(grant, node, sentAt, results[i]);
        }
      });
    } catch (error) {
      this.warnOnce(error);
    }
  }

  /**
   * Chooses the next node and time of the lanes, after a node has responded to the keepalive of one of them.
   * @private
   * @param {Lane} lane
   * @param {Node} node
   * @param {number} failed how many leases
   * @param {number} total
   */
  planRetries(lane, node, failed, total) {
    const { nodes } = this.transport;
    if (failed === 0 || lane === this.healthy) {
      lane.node = node;
      lane.failuresInRow = 0;
    }
    if (failed === 0) {
      return;
    }
    if (lane === this.healthy) {
      this.failing.failuresInRow = 0; // these leases have failed only once
      if (failed === total) { // the node may be cut off from the cluster
        nodes.noteFailure(node);
        lane.node = nodes.after(node);
      }
    }
    this.backOff(this.failing, node, 0);
  }

  /**
   * @private
   * @param {Lane} lane
   * @param {Node} failedNode
   * @param {number} retryAfterMs
   */
  backOff(lane, failedNode, retryAfterMs) {
    const { nodes } = this.transport;
    lane.node = nodes.after(failedNode);
    lane.failuresInRow++;
    // In a partition, a balancer may send most retries to nodes that cannot serve them. With a fixed limit, clients
    // would retry in step, and a round robin could send one to the same node each time.
    const limitMs = (Math.random() * this.ttlMs) / 30;
    lane.retryAt = now() + Math.min(pauseAfter(lane.failuresInRow, nodes.size, retryAfterMs), limitMs);
  }
}

/**
 * Returns the shortest TTL that shares a Renewer with this one. Those are within a factor of two. So a lock with a
 * short TTL neither waits for a slow request of the others, nor has them renewed at its pace.
 * @param {number} ttlMs
 * @returns {number}
 */
function ttlClassOf(ttlMs) {
  return 2 ** Math.floor(Math.log2(ttlMs));
}

/**
 * A keepalive would extend a hold. So a lease with a long TTL gets one only if it could not get a shorter TTL for so
 * long that it would soon expire, as during an upgrade of the cluster.
 * @param {Grant} grant
 * @param {number} time
 * @returns {boolean}
 */
function needsKeepalive(grant, time) {
  return !grant.hasLongTTL || grant.deadline - time <= (grant.want.ttlMs * 2) / 3;
}

/**
 * @param {Grant[]} grants
 * @returns {number}
 */
function shortestTTL(grants) {
  return Math.min(...grants.map((grant) => grant.want.ttlMs));
}

/**
 * @param {Grant[]} batch
 * @param {unknown} results
 * @returns {results is Result[]}
 */
function areResultsOf(batch, results) {
  return Array.isArray(results) && results.length === batch.length && results.every(isObject);
}

/**
 * @param {unknown} results
 * @returns {boolean}
 */
function hasFailedResult(results) {
  return !Array.isArray(results) || results.some((result) => result?.code && result.code !== "lease_not_found");
}

/**
 * @param {Grant} grant
 * @param {Node} node
 * @param {number} sentAt
 * @param {Result} result
 * @returns {boolean} false if the keepalive must be retried
 */
function applyResult(grant, node, sentAt, result) {
  if (!grant.check(now())) {
    return true; // a late response does not bring a lock back
  }
  grant.isFailing = false;
  grant.lease = result.lease || grant.lease;
  if (result.code === "lease_not_found") {
    grant.lose("it expired while this machine was paused, was taken away, or released by another process", true);
  } else if (result.code) {
    grant.failures.add(new Failure(node, 200, { code: result.code }));
    grant.isFailing = true;
  } else if (result.lost && result.lost.length > 0) {
    grant.lose(`it was taken away: ${result.lost[0].reason || "no reason was given"}`, false);
  } else {
    grant.failures.latest.clear();
    grant.extend(sentAt, result);
    grant.hasLongTTL = grant.hasLongTTL || showsRaisedTTL(grant, result.ttl);
  }
  return !grant.isFailing;
}

/**
 * @param {Failure} failure of a request that renews one lease
 * @returns {Result}
 */
function resultOfFailure({ code, detail }) {
  return code === "not_holder" ? { lost: [{ reason: detail }] } : { code: code || "unknown" };
}

module.exports = { Renewer, ttlClassOf };
