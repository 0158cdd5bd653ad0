"use strict";

const { FailureLog } = require("./failure");
const { Grant } = require("./grant");
const { release } = require("./release");
const { sendWithin } = require("./retry");

const WITHDRAW_TIMEOUT_MS = 5000;

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Transport} Transport */
/** @typedef {import("./transport").Request} Request */

/**
 * Takes a wait out of the queue, and gives up its grant. Closing its connections is not enough: a proxy may keep its
 * own open, or the locks may have been granted at that very moment.
 * @param {Transport} transport
 * @param {import("./grant").Want} want
 * @param {Request} original
 * @param {Signal} [stop]
 * @returns {Promise<import("./errors").LockdError | null>} why the outcome is unknown; a grant then expires
 */
async function withdraw(transport, want, original, stop) {
  const path = `${original.path}${original.path.includes("?") ? "&" : "?"}cancel=true`;
  const outcome = await sendWithin(transport, { ...original, path }, WITHDRAW_TIMEOUT_MS, stop);
  if (outcome instanceof FailureLog) {
    return outcome.toError(`cancel the wait for ${want.names.join(", ")}`);
  }
  // The withdrawal itself returns a grant only if a proxy has dropped its query.
  const grant = outcome.failure ? null : Grant.from(want, outcome);
  return grant && release(transport, grant);
}

module.exports = { withdraw };
