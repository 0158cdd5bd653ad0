"use strict";

const { FailureLog } = require("./failure");
const { Grant } = require("./grant");
const { release } = require("./release");
const { sendUntilServed, sendWithin } = require("./retry");
const { sleep, withTimeout } = require("./signals");

const WITHDRAW_TIMEOUT_MS = 5000;
// How long the first retry may take that gets an immediate response if there is a grant.
const REJOIN_TIMEOUT_MS = 250;
// Longer than the cluster keeps the place of a waiter that has disconnected.
const PLACE_TIMEOUT_MS = 1500;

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
  let outcome = await sendWithin(transport, { ...original, path }, WITHDRAW_TIMEOUT_MS, stop);
  // Older nodes have no supersede, with which one more acquire could cancel others.
  if (!(outcome instanceof FailureLog) && outcome.failure && !want.supersede) {
    outcome = await withTimeout(WITHDRAW_TIMEOUT_MS, stop, (signal) => findLateGrant(transport, original, signal));
  }
  if (outcome instanceof FailureLog) {
    return outcome.toError(`cancel the wait for ${want.names.join(", ")}`);
  }
  // The withdrawal itself returns a grant only if a proxy has dropped its query.
  const grant = outcome.failure ? null : Grant.from(want, outcome);
  return grant && release(transport, grant);
}

/**
 * Asks a cluster that refuses withdrawals, as older nodes do, for the grant of a key.
 *
 * The same key without a wait gets lock_held if there is neither a grant nor a waiter, and idempotency_mismatch if
 * there is one. Then the original request returns the grant, or is closed again so that the waiter leaves the queue.
 * @param {Transport} transport
 * @param {Request} original
 * @param {Signal} signal
 * @returns {Promise<import("./transport").Outcome | FailureLog>}
 */
async function findLateGrant(transport, original, signal) {
  const withoutWait = { ...original, body: { ...original.body, wait: "0s" } };
  // Each retry gets more time, or a slow node would keep its grant.
  for (let patienceMs = REJOIN_TIMEOUT_MS; ; patienceMs *= 4) {
    const outcome = await sendUntilServed(transport, withoutWait, signal);
    if (outcome instanceof FailureLog || !outcome.failure || outcome.failure.code !== "idempotency_mismatch") {
      return outcome;
    }
    const retry = await withTimeout(patienceMs, signal, (brief) => sendUntilServed(transport, original, brief));
    if (!(retry instanceof FailureLog)) {
      return retry;
    }
    await sleep(PLACE_TIMEOUT_MS, signal);
  }
}

module.exports = { withdraw };
