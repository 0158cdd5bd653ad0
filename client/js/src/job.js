"use strict";

// A scheduled job never waits for its turn, because it would then run twice. It does wait for the cluster, or a short
// outage would cancel it on all hosts.

const { types } = require("node:util");
const { NO_RESPONSE_MS } = require("./acquire");
const { now } = require("./clock");
const { LockdError, LockHeldError } = require("./errors");
const { JOB_OPTIONS, checkOptions, parseName } = require("./options");
const { maxOutageAtStart } = require("./queue");
const { timeOfDay } = require("./real-time");
const { reportMembers } = require("./report");
const { runInScope } = require("./scope");
const { link } = require("./signals");
const { checkRefusal } = require("./verdict");

/** @typedef {import("./grant").Grant} Grant */
/** @typedef {(lock: import("../lockd").Lock) => unknown} Job */

// Bounds how late an outage can make a job by default.
const MAX_DEFAULT_OUTAGE_MS = 5 * 60 * 1000;
// How long a job waits for its lease to get the real TTL.
const MAX_START_DELAY_MS = 5000;
// A hundred years. A node cannot parse an endless time.
const MAX_OVERDUE_AFTER_SECONDS = 36500 * 24 * 3600;
// With a shorter hold, a job may be so frequent that the same local time in another zone is a later start.
const MIN_DUE_HOLD_MS = 2 * 3600 * 1000;
const GENERATOR_PROBLEM = "a job cannot be a generator, because nothing would run it";

/**
 * Half the hold leaves the other half for hosts that start late, so that even a grant at the end of the wait falls into
 * the hold of a run on another host.
 * @param {import("../lockd").JobOptions} options
 * @returns {number} for how long a job waits for the cluster
 */
function maxOutageOf({ holdMs, maxOutageMs }) {
  return Math.max(maxOutageMs ?? Math.min(holdMs / 2, MAX_DEFAULT_OUTAGE_MS), NO_RESPONSE_MS);
}

/** @returns {string} the local date and minute, at which hosts in other time zones start the same run (R49) */
function dueTime() {
  const start = timeOfDay();
  const offsetMs = new Date(start).getTimezoneOffset() * 60 * 1000;
  return new Date(start - offsetMs).toISOString().slice(0, "2027-01-05T03:00".length).replace("T", " ");
}

/**
 * @param {import("../lockd").JobOptions} options
 * @returns {Record<string, string> | undefined} the metadata, with the due time and the limit of a monitored job
 */
function metadataOf({ metadata: given, holdMs, overdueAfterMs }) {
  const metadata = holdMs >= MIN_DUE_HOLD_MS ? { lockd_due: dueTime(), ...given } : given;
  if (overdueAfterMs === undefined) {
    return metadata;
  }
  const seconds = Math.min(Math.ceil(overdueAfterMs / 1000), MAX_OVERDUE_AFTER_SECONDS);
  return { ...metadata, overdue_after: seconds % 3600 === 0 ? `${seconds / 3600}h` : `${seconds}s` };
}

/**
 * Throws a TypeError for bad arguments, before they can use up a hold.
 * @param {unknown} name
 * @param {import("../lockd").JobOptions} options
 * @param {unknown} job
 */
function checkJob(name, options, job) {
  parseName(name);
  checkOptions(options, JOB_OPTIONS);
  if (options.holdMs === undefined) {
    throw new TypeError("a job needs the option holdMs, or a host that starts late would run it again");
  }
  if (typeof job !== "function") {
    throw new TypeError("the last argument must be the job, which runs while the lock is held");
  }
  if (types.isGeneratorFunction(job)) {
    throw new TypeError(GENERATOR_PROBLEM);
  }
}

/**
 * @param {import("./session").Session} session
 * @param {string} name
 * @param {import("../lockd").JobOptions} options
 * @param {Job} job
 * @param {import("./cancellation").Signal} signal of this call alone
 * @returns {Promise<boolean>} false if another run has the lock or has succeeded
 */
async function runJob(session, name, options, job, signal) {
  const { holdMs, owner, ttlMs, retryable = false } = options;
  const metadata = metadataOf(options);
  const terms = { holdMs, owner, ttlMs, metadata, waitMs: 0, isJob: true, maxOutageMs: maxOutageOf(options) };
  /** @type {Grant} */
  let grant;
  try {
    grant = await session.acquire([name], terms, signal);
  } catch (error) {
    if (!(error instanceof LockHeldError) || signal.aborted) {
      throw error;
    }
    await checkRefusal(session.transport, name, error, maxOutageAtStart(terms), signal);
    return false;
  }
  link(signal, grant.work);
  await session.hold(grant, async (block) => {
    if (grant.hasLongTTL) { // a job that died with the hold as its TTL would look alive
      const { want } = grant;
      await session.renewerFor(want.ttlMs).shortenWithin(grant, Math.min(want.ttlMs / 6, MAX_START_DELAY_MS));
      checkMayStart(grant);
    }
    await runAndReport(block, grant, job, retryable);
  }, signal);
  return true;
}

/**
 * Throws if the lock is lost or the call is cancelled, and then prepares the grant for its release.
 * @param {Grant} grant
 */
function checkMayStart(grant) {
  grant.check(now());
  if (grant.work.aborted) {
    grant.holdUntil = -Infinity; // a run that never started must not keep other hosts out
    finishFailedRun(grant, grant.work.reason, false);
    throw grant.work.reason;
  }
}

/**
 * Runs the job, and prepares the grant for its release. A failure that the job has reported itself is kept.
 * @param {import("./block").Block} block
 * @param {Grant} grant
 * @param {Job} job
 * @param {boolean} isRetryable
 */
async function runAndReport(block, grant, job, isRetryable) {
  let hasReturned = false;
  try {
    const result = await runInScope(block, job);
    hasReturned = true;
    grant.work.throwIfAborted(); // a job that is told to stop may return with half of its work done
    if (types.isGeneratorObject(result)) {
      throw new TypeError(GENERATOR_PROBLEM);
    }
    if (grant.report?.exit_status) {
      const message = `job ${grant.want.names[0]} has reported the status ${grant.report.exit_status}`;
      throw new LockdError(message, { code: "job_failed" });
    }
  } catch (error) {
    finishFailedRun(grant, error, isRetryable && !hasReturned);
    throw error;
  }
  finishRun(grant);
}

/** @param {Grant} grant */
function finishRun(grant) {
  grant.report = { exit_status: 0, ...grant.report };
  grant.finish();
}

/**
 * @param {Grant} grant
 * @param {unknown} error
 * @param {boolean} isRetryable
 */
function finishFailedRun(grant, error, isRetryable) {
  grant.check(now());
  if (!grant.report?.exit_status) {
    grant.report = reportMembers(1, reasonOf(grant, error));
  }
  if (isRetryable && !grant.work.aborted) {
    grant.holdUntil = -Infinity;
  }
  grant.finish(); // work that the job has left behind must not change the report
}

/**
 * Everybody who may read the lock sees the reason, and the message of an error can contain secrets.
 * @param {Grant} grant
 * @param {unknown} error
 * @returns {string}
 */
function reasonOf(grant, error) {
  if (grant.work.aborted) {
    return grant.lost ? "the lock was lost" : "cancelled";
  }
  const isError = error instanceof Error || types.isNativeError(error);
  return (isError && error.constructor?.name) || "an exception";
}

module.exports = { checkJob, maxOutageOf, runJob };
