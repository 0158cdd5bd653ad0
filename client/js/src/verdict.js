"use strict";

// A scheduled job is refused on most hosts, which is normal. But a job that is started again after a failure or a crash
// is refused in the same way, and must not pass for a success. The node's verdict says which it is.

const { JobBlockedError, LockdError } = require("./errors");
const { Failure, FailureLog, verdictOf } = require("./failure");
const { parseName } = require("./options");
const { MIN_PAUSE_MS, sendWithin } = require("./retry");
const { isObject } = require("./settings");
const { sleep } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Transport} Transport */
/** @typedef {{harmless?: boolean, detail?: string, recheck?: string, retry_after_ms?: number}} Verdict */

const DEFINITE_REFUSALS = [400, 401, 403, 404];
const PROXY_ADVICE = "check that your proxy passes the header Lockd-Job";

/**
 * Throws a JobBlockedError unless the refusal means that another run has the lock or has succeeded.
 *
 * A holder that has just died looks like a live one, so the node may ask for rechecks, whose number it bounds. They
 * only read the lock: another acquire could run the job a second time.
 * @param {Transport} transport
 * @param {string} name
 * @param {import("./errors").LockHeldError} refusal
 * @param {number} maxOutageMs for how long each recheck is retried
 * @param {Signal} signal
 */
async function checkRefusal(transport, name, refusal, maxOutageMs, signal) {
  let verdict = verdictOf(refusal);
  if (!verdict) {
    throw new JobBlockedError(`${name}: the refusal has no verdict: ${PROXY_ADVICE}`);
  }
  while (verdict.recheck) {
    await sleep(Math.max(Number(verdict.retry_after_ms) || 0, MIN_PAUSE_MS), signal);
    const outcome = await sendWithin(transport, buildRecheck(name, verdict.recheck), maxOutageMs, signal);
    signal.throwIfAborted();
    verdict = readVerdict(name, outcome);
  }
  if (verdict.harmless !== true) {
    throw new JobBlockedError(verdict.detail || `${name} was refused, and the node has given no reason`);
  }
}

/**
 * @param {string} name
 * @param {string} job the header that the last verdict has asked for
 * @returns {import("./transport").Request}
 */
function buildRecheck(name, job) {
  const { namespace, lock } = parseName(name);
  const escaped = encodeURIComponent(lock);
  const segment = escaped === lock ? lock : `-?lock=${escaped}`; // a proxy may decode the path, but not the query
  const path = `/v1/namespaces/${encodeURIComponent(namespace)}/locks/${segment}`;
  return { path, namespace, job, reasonToRetry: reasonToRetryRecheck };
}

/**
 * If the proxy at one address drops the header, another address may still give a verdict.
 * @param {Record<string, unknown> | Failure} result
 * @returns {string} "" for a verdict, a definite refusal, or a failure that is retried in any case
 */
function reasonToRetryRecheck(result) {
  if (result instanceof Failure) {
    return result.isRetryable || DEFINITE_REFUSALS.includes(result.status) ? "" : result.detail;
  }
  return isObject(result.job) ? "" : `the response has no verdict: ${PROXY_ADVICE}`;
}

/**
 * Throws a JobBlockedError if a recheck has brought no verdict.
 * @param {string} name
 * @param {import("./transport").Outcome | FailureLog} outcome
 * @returns {Verdict}
 */
function readVerdict(name, outcome) {
  const action = `${name}: cannot tell whether the other run is alive`;
  const blocked = (/** @type {LockdError} */ cause) => new JobBlockedError(cause.message, cause);
  if (outcome instanceof FailureLog) {
    throw blocked(outcome.toError(action));
  }
  if (outcome.failure) {
    throw blocked(outcome.failure.toError(action));
  }
  const { namespace, lock } = parseName(name);
  if (outcome.body.namespace !== namespace || outcome.body.lock !== lock) {
    throw blocked(new LockdError(`${action}: the response is about another lock; a proxy may have changed the path`));
  }
  return /** @type {Verdict} */ (outcome.body.job);
}

module.exports = { checkRefusal };
