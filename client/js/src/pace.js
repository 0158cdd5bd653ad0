"use strict";

// Giving up a request closes its connection, and the handshake of the next one costs a node far more than the request
// did. With fixed limits, a cluster that is slow for a moment would get so many handshakes that it stayed slow. So the
// hedge and the timeout of a request grow with the time that responses have lately taken.

const { now } = require("./clock");

/** How much longer than its wait a request may take before another node gets it. */
const CALL_TIMEOUT_MS = 3000;
/**
 * How long a node may be silent before another one gets the request too. Sooner would rarely help: if the silent node
 * is the leader, the others need about this long to elect a new one.
 */
const HEDGE_DELAY_MS = 1000;
/** The longest response time at which the limits do not grow. */
const PROMPT_MS = HEDGE_DELAY_MS / 4;
// The limits grow at most by this factor and to this time, so that a release and its hedge end within ten seconds.
const MAX_STRETCH = 3;
const MAX_PACED_MS = 2 * CALL_TIMEOUT_MS;
// A slow response counts for MEMORY_MS, or until all have been prompt for RECOVERY_MS.
const MEMORY_MS = 15000;
const RECOVERY_MS = 3000;

/** How slowly the cluster has lately responded to requests that neither wait nor renew. */
class Pace {
  /** @param {() => number} [clock] */
  constructor(clock = now) {
    this.clock = clock;
    this.slowestMs = 0;
    this.slowestAt = -Infinity;
    this.lastSlowAt = -Infinity;
    this.lastPromptAt = -Infinity;
  }

  /**
   * Records how a request has just ended. A hung node or an election must not make a prompt cluster look slow, so
   * silence counts only if no request was prompt meanwhile, and a node's failure never does.
   * @param {number} sentAt
   * @param {number} status 0 without a response
   * @param {boolean} hasTimedOut
   */
  note(sentAt, status, hasTimedOut) {
    const time = this.clock();
    if (status > 0 && time - sentAt <= PROMPT_MS) {
      this.lastPromptAt = time;
      return;
    }
    const isServed = status > 0 && status < 500;
    const isOutage = hasTimedOut && this.lastPromptAt < sentAt;
    if (!isServed && !isOutage) {
      return;
    }
    const tookMs = Math.min(time - sentAt, MAX_STRETCH * PROMPT_MS);
    if (tookMs >= this.currentMs) {
      this.slowestMs = tookMs;
      this.slowestAt = time;
    }
    this.lastSlowAt = time;
  }

  /**
   * The response time that counts, which is at least PROMPT_MS.
   * @private
   */
  get currentMs() {
    const hasRecovered = this.lastPromptAt >= this.lastSlowAt + RECOVERY_MS;
    const isOver = hasRecovered || this.clock() >= this.slowestAt + MEMORY_MS;
    return isOver ? PROMPT_MS : Math.max(this.slowestMs, PROMPT_MS);
  }

  get isSlow() {
    return this.currentMs > PROMPT_MS;
  }

  /**
   * @param {number} limitMs
   * @returns {number} that limit for the current pace
   */
  paced(limitMs) {
    return Math.min((limitMs * this.currentMs) / PROMPT_MS, MAX_PACED_MS);
  }

  /**
   * Returns the hedge and the timeout of a request. They grow only as far as both fit in the caller's time.
   * @param {number} leftMs
   * @returns {{hedgeMs: number, timeoutMs: number}}
   */
  limitsWithin(leftMs) {
    const roomMs = Math.max(leftMs - HEDGE_DELAY_MS - CALL_TIMEOUT_MS, 0);
    return {
      hedgeMs: Math.min(this.paced(HEDGE_DELAY_MS), HEDGE_DELAY_MS + roomMs / 3),
      timeoutMs: Math.min(this.paced(CALL_TIMEOUT_MS), CALL_TIMEOUT_MS + (roomMs * 2) / 3),
    };
  }
}

module.exports = { CALL_TIMEOUT_MS, HEDGE_DELAY_MS, Pace };
