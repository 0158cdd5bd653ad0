"use strict";

// A keepalive that names its TTL. Unlike a plain one, it does not extend a lease that still has a hold as its TTL.

const { FailureLog } = require("./failure");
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
  const ttl = `${ttlMs}ms`;
  const send = (/** @type {string} */ path, /** @type {object} */ body) => {
    return sendWithin(transport, { path, namespace, body, isFromHolder: true }, timeoutMs, signal);
  };
  const outcome = await send("/v1/multilock/keepalive", { lease, ttl });
  if (outcome instanceof FailureLog || outcome.failure?.code !== "not_found") {
    return outcome;
  }
  // An older node accepts the secret only in the path, which proxies log.
  return send(`/v1/leases/${encodeURIComponent(lease)}/keepalive`, { ttl });
}

module.exports = { renewWithTTL, termsOf };
