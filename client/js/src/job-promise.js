"use strict";

// A job's grant promises its whole hold, which carries the job through an outage. A job that outlasts its hold would be
// left with its TTL, and a long TTL would hide a dead host. So when half of a promise is left, the Renewer raises the
// TTL and immediately lowers it again. The cluster keeps what it has promised under the longer TTL (R6).

/** @typedef {import("./grant").Grant} Grant */

// Half of it is the longest outage that a job waits out at its start by default.
const MAX_PROMISE_MS = 10 * 60 * 1000;

/**
 * @param {import("./grant").Want} want
 * @returns {number} what a job asks for with each extension, or 0 if keepalives give it about as much
 */
function promiseOf({ isJob, holdMs, ttlMs }) {
  const promiseMs = Math.floor(Math.min(holdMs, MAX_PROMISE_MS));
  return isJob && promiseMs >= 2 * ttlMs ? promiseMs : 0;
}

/**
 * @param {Grant} grant
 * @param {number} time
 * @returns {boolean}
 */
function needsPromise({ promiseMs, deadline }, time) {
  return promiseMs > 0 && deadline - time <= promiseMs / 2;
}

/**
 * A request that raises a job's TTL can arrive after the one that lowers it, or come from the other thread.
 * @param {Grant} grant
 * @param {string} [ttl] of a renewal, rounded up to milliseconds, such as "30s" or "1500ms"
 * @returns {boolean}
 */
function showsRaisedTTL({ promiseMs, want }, ttl = "0s") {
  return promiseMs > 0 && parseInt(ttl, 10) * (ttl.endsWith("ms") ? 1 : 1000) > want.ttlMs + 1;
}

module.exports = { needsPromise, promiseOf, showsRaisedTTL };
