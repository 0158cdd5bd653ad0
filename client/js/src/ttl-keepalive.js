"use strict";

// A keepalive that names its TTL. Unlike a plain one, it does not extend a lease that still has a hold as its TTL.

const { sendWithin } = require("./retry");

/** @typedef {{lease: string, namespace: string, ttlMs: number}} LeaseTerms */

/**
 * @param {import("./grant").Grant} grant
 * @returns {LeaseTerms}
 */
function termsOf({ lease, want: { locks: [{ namespace }], ttlMs } }) {
  return { lease, namespace, ttlMs };
}

/**
 * @param {import("./transport").Transport} transport
 * @param {LeaseTerms} terms
 * @param {number} timeoutMs
 * @param {import("./cancellation").Signal} signal
 * @returns {ReturnType<typeof sendWithin>}
 */
async function renewWithTTL(transport, { lease, namespace, ttlMs }, timeoutMs, signal) {
  const body = { lease, ttl: `${ttlMs}ms` };
  const request = { path: "/v1/multilock/keepalive", namespace, body, isFromHolder: true };
  return sendWithin(transport, request, timeoutMs, signal);
}

module.exports = { renewWithTTL, termsOf };
