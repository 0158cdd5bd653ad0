"use strict";

const { randomUUID } = require("node:crypto");
const { now } = require("./clock");
const { FailureLog } = require("./failure");
const { sendUntilServed } = require("./retry");
const { withTimeout } = require("./signals");

// Between these bounds, a release is retried until the lease is about to expire anyway.
const MIN_TIMEOUT_MS = 1000;
const MAX_TIMEOUT_MS = 10000;

/**
 * Releases a grant, and marks it as lost if the cluster had already ended it. The key makes a retry succeed if the
 * first response is lost.
 * @param {import("./transport").Transport} transport
 * @param {import("./grant").Grant} grant
 * @returns {Promise<import("./errors").LockdError | null>} why the release is unconfirmed; the lease then expires
 */
async function release(transport, grant) {
  if (grant.isLeaseGone) {
    return null;
  }
  const action = `release ${grant.want.names.join(", ")}`;
  const { lease, locks } = grant;
  const request = { path: "/v1/multilock/release", key: randomUUID(), body: { lease, locks } };
  const timeoutMs = Math.min(Math.max(grant.deadline - now(), MIN_TIMEOUT_MS), MAX_TIMEOUT_MS);
  const outcome = await withTimeout(timeoutMs, null, (signal) => sendUntilServed(transport, request, signal));
  if (outcome instanceof FailureLog) {
    return outcome.toError(action);
  }
  const { failure, body } = outcome;
  if (failure && !failure.isEnded) {
    return failure.toError(action);
  }
  const wasEnded = failure !== null || (Array.isArray(body.not_held) && body.not_held.length > 0);
  // After the deadline, the lease may simply have expired while the release was being retried.
  if (wasEnded && now() < grant.deadline) {
    grant.lose("it was taken away before its release", true);
  }
  return null;
}

module.exports = { release };
