"use strict";

const { HEDGE_DELAY_MS } = require("./pace");

// A request waits for its lock's TTL plus this, within the two limits below.
const TTL_MARGIN_MS = 3000;
const MIN_REQUEST_WAIT_MS = 5000;
// Many proxies end a request after a minute.
const MAX_REQUEST_WAIT_MS = 50000;
// Only the refusal at the end of a request confirms a superseding wait, so that must come before any proxy's timeout.
const SHORT_REQUEST_WAIT_MS = 10000;
// How long before the end of a request its successor is sent, if the wait is not long.
const MAX_OVERLAP_MS = 2000;
// The same for a long wait. It outlasts TCP's retransmissions after an interruption of ten seconds.
const MAX_LONG_OVERLAP_MS = 16000;
// How long before the end of a request the successor of a swallowed successor is sent.
const LAST_CHANCE_MS = 1000;
// The least time between two requests of a long wait, while the nodes respond.
const MIN_INTERVAL_MS = 2000;
// A longer wait leaves time for a second request, so that it succeeds in time although the first node hangs.
const MAX_UNDIVIDED_MS = 250;
// How much later than its wait a call may end, so that it gets the response to its last request.
const END_TOLERANCE_MS = 250;
// Timers and requestWaitMs are rounded to milliseconds, and a timer counts from the start of its turn of the loop.
const ROUNDING_MS = 20;

/**
 * Divides a wait into overlapping requests. All have the same wait, because a retry must have the same body.
 *
 * A caller that freezes or loses power closes no connection, so its last request can still be granted, and that grant
 * blocks the others for a TTL. No request therefore waits much longer than the TTL: however many waiters die together,
 * their requests and grants are over within two TTLs and five seconds. A wait that exceeds this limit is *long*. Its
 * requests overlap by more than half, so that the place in the queue survives an interruption that swallows one of
 * them. Above a TTL of 28 seconds, the overlap is instead long enough for TCP to deliver that request after all.
 *
 * A wait that has a spare keeps requests at two nodes, so that one keeps the place if the other node fails. Its last
 * request ends with the whole wait, so no grant can follow the refusal. Any other wait stays at one node, and withdraws
 * its last request when the wait is over.
 */
class WaitPlan {
  /**
   * @param {number} start
   * @param {number} end may be Infinity, or before the start
   * @param {number} ttlMs of the lock, without its minimum hold
   * @param {boolean} [hasShortRequests]
   */
  constructor(start, end, ttlMs, hasShortRequests = false) {
    const totalMs = Math.max(end - start, 0);
    const longestMs = Math.min(Math.max(ttlMs + TTL_MARGIN_MS, MIN_REQUEST_WAIT_MS), MAX_REQUEST_WAIT_MS);
    const maxRequestWaitMs = hasShortRequests ? Math.min(longestMs, SHORT_REQUEST_WAIT_MS) : longestMs;
    const dividedMs = Math.min(totalMs - Math.min(totalMs / 3, HEDGE_DELAY_MS), maxRequestWaitMs);
    this.end = Math.max(end, start);
    this.requestWaitMs = Math.floor(totalMs > MAX_UNDIVIDED_MS ? dividedMs : totalMs);
    this.isLong = totalMs > longestMs;
  }

  /**
   * Returns the plan of a request that does not wait, and is retried for as long as a wait would be.
   * @param {number} end
   * @returns {WaitPlan}
   */
  static tryUntil(end) {
    return Object.assign(new WaitPlan(0, 0, 0), { end });
  }

  /** When a request has to be sent to end with the whole wait. */
  get lastStart() {
    return this.end - this.requestWaitMs;
  }

  /** The time from a request to its successor. */
  get intervalMs() {
    const waitMs = this.requestWaitMs;
    if (!this.isLong) {
      return waitMs - Math.min(waitMs / 4, MAX_OVERLAP_MS);
    }
    const overlapMs = Math.min((waitMs + LAST_CHANCE_MS) / 2, MAX_LONG_OVERLAP_MS);
    return Math.max(waitMs - overlapMs, MIN_INTERVAL_MS);
  }

  /**
   * Reports whether a request lasts until the end of the wait. One that does not wait always does.
   * @param {number} sentAt
   * @returns {boolean}
   */
  isLast(sentAt) {
    return this.requestWaitMs === 0 || sentAt + ROUNDING_MS >= this.lastStart;
  }

  /**
   * Reports whether a request lasts much longer than the wait.
   * @param {number} sentAt
   * @returns {boolean}
   */
  overshoots(sentAt) {
    return sentAt > this.lastStart + END_TOLERANCE_MS;
  }

  /**
   * Returns when a request that is alone should get company, because its node may hang.
   * @param {number} sentAt
   * @returns {number} Infinity for never
   */
  secondAt(sentAt) {
    if (!this.isLast(sentAt)) {
      return Math.min(sentAt + HEDGE_DELAY_MS, this.lastStart);
    }
    // A short request is about to end anyway, so it gets company only if its response is overdue.
    const isShort = this.requestWaitMs <= HEDGE_DELAY_MS;
    return isShort ? sentAt + Math.max(HEDGE_DELAY_MS, this.requestWaitMs + HEDGE_DELAY_MS / 2) : Infinity;
  }

  /**
   * Returns when the request is due that keeps the place after this one.
   * @param {number} sentAt
   * @param {boolean} hasSpare
   * @returns {number} Infinity for never
   */
  successorAt(sentAt, hasSpare) {
    if (this.isLast(sentAt)) {
      return Infinity;
    }
    const at = sentAt + this.intervalMs;
    return hasSpare ? Math.min(at, this.lastStart) : at;
  }

  /**
   * Returns the last time at which a request can be sent to keep the place that this one has.
   * @param {number} sentAt
   * @returns {number} -Infinity if the plan has no second attempt at a handover
   */
  lastChanceAt(sentAt) {
    return this.isLong && !this.isLast(sentAt) ? sentAt + this.requestWaitMs - LAST_CHANCE_MS : -Infinity;
  }

  /**
   * Returns the earliest time of the request that a refusal causes.
   * @param {number} sentAt of the latest request
   * @param {boolean} hasSpare
   * @returns {number}
   */
  earliestRetryAt(sentAt, hasSpare) {
    return this.isLong ? Math.min(sentAt + MIN_INTERVAL_MS, this.successorAt(sentAt, hasSpare), this.end) : -Infinity;
  }

  /**
   * Reports whether the wait ends with the refusal or failure of a request. A node's clock may run 2 % faster.
   * @param {number} sentAt
   * @param {number} time
   * @returns {boolean}
   */
  isOver(sentAt, time) {
    const isNearEnd = time + ROUNDING_MS + this.requestWaitMs / 50 >= this.end;
    return this.requestWaitMs === 0 || time >= this.end || (this.isLast(sentAt) && isNearEnd);
  }
}

module.exports = { WaitPlan };
