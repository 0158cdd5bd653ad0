"use strict";

/** @typedef {{exit_status?: number, reason?: string}} Report */

// A node cuts a reason much shorter, but only after it has removed secrets, which it must see whole.
const MAX_REASON_LENGTH = 1024;
/** For the locks that are left after one was lost. The status is the one of lockd run. */
const LOSS_REPORT = { exit_status: 124, reason: "a lock was lost" };

/**
 * Returns what a report adds to a release, or null for nothing. Bad values are repaired, because an exception could
 * skip the release.
 * @param {unknown} exitStatus null is a failure: it is the exit code of a child process that a signal has killed
 * @param {unknown} reason
 * @returns {Report | null}
 */
function reportMembers(exitStatus, reason) {
  /** @type {Report} */
  const members = {};
  if (exitStatus !== undefined) {
    const isInteger = typeof exitStatus === "number" && Number.isInteger(exitStatus);
    members.exit_status = isInteger && exitStatus >= 0 && exitStatus <= 255 ? exitStatus : 255;
  }
  const text = String(reason ?? "").trim().slice(0, MAX_REASON_LENGTH);
  if (text !== "") {
    members.reason = Buffer.from(text).toString(); // replaces lone surrogates
  }
  return Object.keys(members).length > 0 ? members : null;
}

module.exports = { LOSS_REPORT, reportMembers };
