"use strict";

// The fallback for nodes before v0.8.0, which give no verdict on a refused job. New rules belong in the node.

const { JobBlockedError, LockdError } = require("./errors");
const { FailureLog } = require("./failure");
const { describeLongHolder } = require("./long-lease");
const { parseName } = require("./options");
const { timeOfDay } = require("./real-time");
const { sendWithin } = require("./retry");
const { isObject } = require("./settings");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Transport} Transport */
/** @typedef {{owner: string, acquired_at: string, end: string, exit_status?: number, reason?: string}} Hold */

// Bounds the time by which the history delays a refusal. It outlasts an election.
const HISTORY_TIMEOUT_MS = 10000;
// Ends the owner of the brief hold that retires a job.
const RETIRE_ACTIVITY = ": lockd jobs retire";

/**
 * Throws a JobBlockedError unless the refusal means that another run has the lock or has succeeded.
 * @param {Transport} transport
 * @param {string} name
 * @param {import("./errors").LockHeldError} refusal
 * @param {Signal} signal
 */
async function judgeRefusal(transport, name, { holders, closedForMs, reserved }, signal) {
  const retirement = holders.find(({ owner }) => owner?.endsWith(RETIRE_ACTIVITY));
  const outsider = retirement ? JSON.stringify(retirement.owner) : describeLongHolder(holders);
  if (outsider) {
    throw new JobBlockedError(`${name} is held by ${outsider}, which does not run the job`);
  }
  const silent = holders.find(isSilent);
  if (silent) {
    const owner = JSON.stringify(silent.owner || silent.lease_id);
    const silence = `${name} is held by ${owner}, which has been silent for ${silent.heard_ms} ms`;
    throw new JobBlockedError(`${silence}: it is dead or cut off, and may still be working`);
  }
  if (holders.length === 0 && !reserved && closedForMs === 0) {
    throw new JobBlockedError(`no run has ${name}, but others are waiting for it`);
  }
  if (holders.length > 0 || closedForMs === 0) {
    return;
  }
  const opening = `${name} opens at ${new Date(timeOfDay() + closedForMs).toISOString()}`;
  const last = await readLastHold(transport, name, signal);
  signal.throwIfAborted();
  if (last instanceof LockdError) {
    throw new JobBlockedError(`${opening}; ${last.message}`, last);
  }
  if (last && (last.end !== "released" || last.exit_status)) {
    // A holder that was forced out may have been a freeze, which the history does not tell from a run.
    const verb = last.end === "forced" ? "held the lock from" : "ran at";
    const run = `${JSON.stringify(last.owner)} ${verb} ${last.acquired_at} (${describeFailure(last)})`;
    throw new JobBlockedError(`${run}; ${opening}`);
  }
}

/**
 * A holder counts as alive if its silence or its TTL is unknown.
 * @param {import("../lockd").Holder} holder
 * @returns {boolean}
 */
function isSilent({ mode, heard_ms: heardMs = 0, ttl_ms: ttlMs = Infinity }) {
  return mode === "exclusive" && heardMs > ttlMs;
}

/**
 * @param {Transport} transport
 * @param {string} name
 * @param {Signal} signal
 * @returns {Promise<Hold | LockdError | null>} null if the cluster has recorded none
 */
async function readLastHold(transport, name, signal) {
  const { namespace, lock } = parseName(name);
  const action = "cannot read how its last run ended";
  const path = `/v1/namespaces/${encodeURIComponent(namespace)}/locks/-/history?lock=${encodeURIComponent(lock)}`;
  const outcome = await sendWithin(transport, { path, namespace }, HISTORY_TIMEOUT_MS, signal);
  if (outcome instanceof FailureLog) {
    return outcome.toError(action);
  }
  const { failure, body: { holds } } = outcome;
  if (failure) {
    return failure.code === "not_found" ? null : failure.toError(action); // an older node has no such route
  }
  if (!Array.isArray(holds) || !holds.every(isObject)) {
    return new LockdError(`${action}: the response is not a history`);
  }
  return holds.length > 0 ? /** @type {Hold} */ (holds[0]) : null;
}

/**
 * @param {Hold} hold
 * @returns {string}
 */
function describeFailure({ end, exit_status: status, reason }) {
  const ending = end === "forced" ? "taken away" : end;
  const text = status ? `failed with status ${status}` : ending;
  return reason ? `${text}: ${reason}` : text;
}

module.exports = { judgeRefusal };
