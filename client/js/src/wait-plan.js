"use strict";

const { HEDGE_DELAY_MS } = require("./retry");

// Many proxies end a request after a minute.
const MAX_REQUEST_WAIT_MS = 50000;
// Only the refusal at the end of a request confirms a superseding wait, so that must come before any proxy's timeout.
const SHORT_REQUEST_WAIT_MS = 10000;
// How long before the end of a request its successor is sent.
const MAX_OVERLAP_MS = 2000;
// How much later than its wait a call may end, so that it gets the response to its last request.
const END_TOLERANCE_MS = 250;
// Timers and requestWaitMs are rounded to milliseconds, and a timer counts from the start of its turn of the loop.
const ROUNDING_MS = 20;

/**
 * Divides a wait into overlapping requests. All have the same wait, because a retry must have the same body.
 *
 * A wait that has a spare keeps two requests open, so that one keeps the place in the queue if the other's node fails.
 * Its last request ends with the whole wait, so no grant can follow the refusal. Any other wait has one request at a
 * time, and withdraws the last one when the wait is over.
 */
class WaitPlan {
  /**
   * @param {number} start
   * @param {number} end may be Infinity, or before the start
   * @param {boolean} [hasShortRequests]
   */
  constructor(start, end, hasShortRequests = false) {
    const totalMs = Math.max(end - start, 0);
    const maxRequestWaitMs = hasShortRequests ? SHORT_REQUEST_WAIT_MS : MAX_REQUEST_WAIT_MS;
    const dividedMs = Math.min(totalMs - Math.min(totalMs / 3, HEDGE_DELAY_MS), maxRequestWaitMs);
    this.end = Math.max(end, start);
    this.requestWaitMs = Math.floor(totalMs > HEDGE_DELAY_MS ? dividedMs : totalMs);
  }

  /**
   * Returns the plan of a request that does not wait, and is retried for as long as a wait would be.
   * @param {number} end
   * @returns {WaitPlan}
   */
  static tryUntil(end) {
    return Object.assign(new WaitPlan(0, 0), { end });
  }

  /** When a request has to be sent to end with the whole wait. */
  get lastStart() {
    return this.end - this.requestWaitMs;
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
    const at = sentAt + this.requestWaitMs - Math.min(this.requestWaitMs / 4, MAX_OVERLAP_MS);
    return hasSpare ? Math.min(at, this.lastStart) : at;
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
