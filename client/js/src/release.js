"use strict";

const { randomUUID } = require("node:crypto");
const { now } = require("./clock");
const { FailureLog } = require("./failure");
const { sendWithin } = require("./retry");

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
function release(transport, grant) {
  if (grant.isLeaseGone) {
    return Promise.resolve(null);
  }
  const sends = buildRequests(grant).map((request) => send(transport, grant, request, grant.report));
  return sends.length === 1 ? sends[0] : Promise.all(sends).then((problems) => problems.find(Boolean) || null);
}

/**
 * Names go in the body or the query, where no proxy changes them. Only the route for one lock has a lock-delay.
 * @param {import("./grant").Grant} grant
 * @returns {import("./transport").Request[]}
 */
function buildRequests({ lease, locks, holdUntil }) {
  const delayMs = Math.ceil(holdUntil - now());
  if (delayMs <= 0) {
    const [path, body] = ["/v1/multilock/release", { lease, locks }];
    return [{ path, namespace: locks[0].namespace, key: randomUUID(), body, isFromHolder: true }];
  }
  return locks.map(({ namespace, lock, token }) => ({
    path: `/v1/namespaces/${encodeURIComponent(namespace)}/locks/-/release?lock=${encodeURIComponent(lock)}`,
    namespace, key: randomUUID(), body: { lease, token, lock_delay: `${delayMs}ms` }, isFromHolder: true,
  }));
}

/**
 * @param {import("./transport").Transport} transport
 * @param {import("./grant").Grant} grant
 * @param {import("./transport").Request} request
 * @param {import("./report").Report | null} report
 * @returns {Promise<import("./errors").LockdError | null>}
 */
async function send(transport, grant, request, report) {
  const action = `release ${grant.want.names.join(", ")}`;
  const timeoutMs = Math.min(Math.max(grant.deadline - now(), MIN_TIMEOUT_MS), MAX_TIMEOUT_MS);
  const whole = report ? { ...request, body: { ...request.body, ...report } } : request;
  const outcome = await sendWithin(transport, whole, timeoutMs);
  if (outcome instanceof FailureLog) {
    return outcome.toError(action);
  }
  const { failure, body } = outcome;
  if (failure && !failure.isEnded) {
    // An older node refuses any report, and a proxy may refuse its text. The key stays, because another node may have
    // carried out an earlier copy.
    return report ? send(transport, grant, request, null) : failure.toError(action);
  }
  const wasEnded = failure !== null || (Array.isArray(body.not_held) && body.not_held.length > 0);
  // After the deadline, the lease may simply have expired while the release was being retried.
  if (wasEnded && now() < grant.deadline) {
    grant.lose("it was taken away before its release", true);
  }
  return null;
}

module.exports = { release };
