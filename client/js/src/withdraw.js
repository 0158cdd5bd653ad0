"use strict";

const { FailureLog } = require("./failure");
const { Grant } = require("./grant");
const { release } = require("./release");
const { sendUntilServed } = require("./retry");
const { sleep, withTimeout } = require("./signals");

const WITHDRAW_TIMEOUT_MS = 5000;
// How long a retry may take that gets an immediate response if there is a grant.
const REJOIN_TIMEOUT_MS = 250;
// Longer than the cluster keeps the place of a waiter that has disconnected.
const PLACE_TIMEOUT_MS = 1500;

/**
 * Cleans up after a wait whose connections were closed: the locks may have been granted at that very moment.
 *
 * The same key without a wait gets lock_held if there is neither a grant nor a waiter, and idempotency_mismatch if
 * there is one. Then the original request returns the grant, or is closed again so that the waiter leaves the queue.
 * @param {import("./transport").Transport} transport
 * @param {import("./grant").Want} want
 * @param {import("./transport").Request} original
 * @returns {Promise<import("./errors").LockdError | null>} why the outcome is unknown; a grant then expires
 */
function withdraw(transport, want, original) {
  const action = `cancel the wait for ${want.names.join(", ")}`;
  const withoutWait = { ...original, body: { ...original.body, wait: "0s" } };
  return withTimeout(WITHDRAW_TIMEOUT_MS, null, async (signal) => {
    for (;;) {
      let outcome = await sendUntilServed(transport, withoutWait, signal);
      if (!(outcome instanceof FailureLog) && outcome.failure && outcome.failure.code === "idempotency_mismatch") {
        outcome = await withTimeout(REJOIN_TIMEOUT_MS, signal, (brief) => sendUntilServed(transport, original, brief));
        if (outcome instanceof FailureLog) {
          await sleep(PLACE_TIMEOUT_MS, signal);
          continue;
        }
      }
      if (outcome instanceof FailureLog) {
        return outcome.toError(action);
      }
      const grant = outcome.failure ? null : Grant.from(want, outcome);
      return grant && release(transport, grant);
    }
  });
}

module.exports = { withdraw };
