"use strict";

const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { FailureLog } = require("./failure");
const { link, sleep } = require("./signals");
const { setPatientTimeout } = require("./timers");
const { isPaced } = require("./transport");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Transport} Transport */
/** @typedef {import("./transport").Request} Request */
/** @typedef {import("./transport").Outcome} Outcome */

// The first pause is short, because a waiter without a connection keeps its place in the queue only briefly.
const MIN_PAUSE_MS = 50;
const MAX_PAUSE_MS = 2000;
/** Well below the two minutes for which a cluster remembers the outcome of an Idempotency-Key. */
const MAX_UNCONFIRMED_MS = 90000;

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
 * @param {Outcome} outcome
 * @returns {boolean} whether a node has served or refused the request
 */
function isServed({ failure }) {
  return !failure || !failure.isRetryable;
}

/**
 * Sends a request that is safe to retry to a node, and if that is slow, also to another one.
 * @param {Transport} transport
 * @param {import("./nodes").Node} node
 * @param {Request} request
 * @param {{hedgeMs: number, timeoutMs: number}} limits the timeout is for each of them
 * @param {Signal} signal
 * @param {(outcome: Outcome) => boolean} [isFinal] whether an outcome is good enough to cancel the other request
 * @returns {Promise<Outcome>} the first final outcome, or else the last one
 */
function sendHedged(transport, node, request, { hedgeMs, timeoutMs }, signal, isFinal = isServed) {
  return new Promise((resolve) => {
    const requests = new Cancellation();
    const unlink = link(signal, requests);
    const attempt = { ...request }; // its sentOn must not reach a retry
    let open = 0;
    let isDone = false;
    /** @type {Outcome | null} The last one with a response. */
    let best = null;
    const send = async (/** @type {import("./nodes").Node} */ to, /** @type {boolean} */ isSecond) => {
      open++;
      const outcome = await transport.send(to, attempt, timeoutMs, requests);
      open--;
      best = outcome.failure && !isFinal(outcome) && best ? best : outcome;
      if (isDone || (open > 0 && !isFinal(outcome))) {
        return;
      }
      isDone = true;
      cancelSecond();
      unlink();
      if (open > 0) {
        requests.abort();
      }
      if (open > 0 && isSecond) {
        transport.noteSilence(node, request, false);
      }
      resolve(best);
    };
    // A node takes half the timeout of a keepalive to report a group without a leader.
    const delayMs = Math.min(hedgeMs, (timeoutMs * 2) / 3);
    const cancelSecond = setPatientTimeout(() => send(transport.nodes.choose([node]), true), delayMs);
    send(node, false);
  });
}

/**
 * Waits until a request may be sent, or until the signal aborts.
 * @param {import("./crowd").Crowd} crowd
 * @param {string} line
 * @param {Signal} signal
 * @returns {Promise<(wasServed: boolean) => void>} ends the turn
 */
function awaitTurn(crowd, line, signal) {
  return new Promise((resolve) => {
    const endTurn = crowd.takeTurn(line, wake);
    signal.addEventListener("abort", wake);
    function wake() {
      signal.removeEventListener("abort", wake);
      resolve(endTurn);
    }
  });
}

/**
 * Retries a request that does not wait until a node serves or refuses it.
 * @param {Transport} transport
 * @param {Request} request must be safe to retry
 * @param {Signal} signal
 * @param {() => number} [onFirstTurn] returns when the signal aborts. Without that, the limits of a request stay fixed.
 * @returns {Promise<Outcome | FailureLog>} the failures if the signal has aborted first
 */
async function sendUntilServed(transport, request, signal, onFirstTurn) {
  const log = new FailureLog();
  let end = -Infinity;
  for (let failures = 1; !signal.aborted; failures++) {
    const endTurn = await awaitTurn(transport.crowd, request.namespace || "", signal);
    if (signal.aborted) {
      endTurn(false);
      break;
    }
    if (failures === 1 && onFirstTurn) {
      end = onFirstTurn();
    }
    const limits = transport.pace.limitsWithin(isPaced(request) ? end - now() : 0);
    const outcome = await sendHedged(transport, transport.nodes.choose(), request, limits, signal);
    endTurn(isServed(outcome));
    if (!outcome.failure || isServed(outcome)) {
      return outcome;
    }
    if (!signal.aborted) {
      log.add(outcome.failure);
      await sleep(pauseAfter(failures, transport.nodes.size, outcome.failure.retryAfterMs), signal);
    }
  }
  return log;
}

/**
 * Like sendUntilServed, with a timeout that starts again when the request's turn has come.
 * @param {Transport} transport
 * @param {Request} request
 * @param {number} timeoutMs
 * @param {Signal} [signal]
 * @returns {Promise<Outcome | FailureLog>}
 */
async function sendWithin(transport, request, timeoutMs, signal) {
  const controller = new Cancellation();
  const unlink = link(signal, controller);
  let cancel = transport.crowd.setTimeout(() => controller.abort(), timeoutMs);
  const outcome = await sendUntilServed(transport, request, controller, () => {
    cancel();
    cancel = setPatientTimeout(() => controller.abort(), timeoutMs);
    return now() + timeoutMs;
  });
  cancel();
  unlink();
  return outcome;
}

module.exports = {
  MAX_UNCONFIRMED_MS, MIN_PAUSE_MS, isServed, pauseAfter, sendHedged, sendUntilServed, sendWithin,
};
