"use strict";

const { FailureLog } = require("./failure");
const { sleep } = require("./signals");

/** @typedef {import("./transport").Transport} Transport */

/** How much longer than its wait a request may take before another node gets it. */
const CALL_TIMEOUT_MS = 3000;
// The first pause is short, because a waiter without a connection keeps its place in the queue only briefly.
const MIN_PAUSE_MS = 50;
const MAX_PAUSE_MS = 2000;

/**
 * Returns the pause after some failures in a row. It stays short until each node has had its turn, and its random part
 * keeps clients apart that failed at the same time.
 * @param {number} failures
 * @param {number} nodeCount
 * @param {number} retryAfterMs what the node has asked for
 * @returns {number}
 */
function pauseAfter(failures, nodeCount, retryAfterMs) {
  const backoff = MIN_PAUSE_MS * 2 ** Math.floor(failures / nodeCount);
  const pause = Math.min(Math.max(backoff, retryAfterMs), MAX_PAUSE_MS);
  return (pause * (1 + Math.random())) / 2;
}

/**
 * Retries a request until a node serves or refuses it.
 * @param {Transport} transport
 * @param {import("./transport").Request} request must be safe to retry
 * @param {AbortSignal} signal
 * @returns {Promise<import("./transport").Outcome | FailureLog>} the failures if the signal has aborted first
 */
async function sendUntilServed(transport, request, signal) {
  const log = new FailureLog();
  for (let failures = 1; !signal.aborted; failures++) {
    const outcome = await transport.send(transport.nodes.choose(), request, CALL_TIMEOUT_MS, signal);
    if (!outcome.failure || !outcome.failure.isRetryable) {
      return outcome;
    }
    if (!signal.aborted) {
      log.add(outcome.failure);
      await sleep(pauseAfter(failures, transport.nodes.size, outcome.failure.retryAfterMs), signal);
    }
  }
  return log;
}

module.exports = { CALL_TIMEOUT_MS, pauseAfter, sendUntilServed };
