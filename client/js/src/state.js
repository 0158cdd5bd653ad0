"use strict";

const { LockdError } = require("./errors");
const { FailureLog } = require("./failure");
const { parseName } = require("./options");
const { sendUntilServed } = require("./retry");
const { withTimeout } = require("./signals");

const STATE_TIMEOUT_MS = 10000;

/**
 * @param {import("./transport").Transport} transport
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<import("../lockd").LockState>}
 */
async function readState(transport, name, signal) {
  const { namespace, lock } = parseName(name);
  const action = `read ${name}`;
  const locks = `/v1/namespaces/${encodeURIComponent(namespace)}/locks`;
  const escaped = encodeURIComponent(lock);
  const outcome = await withTimeout(STATE_TIMEOUT_MS, signal, async (bounded) => {
    // A proxy may decode the path, but leaves the query alone.
    if (escaped !== lock) {
      const first = await sendUntilServed(transport, { path: `${locks}/-?lock=${escaped}` }, bounded);
      if (first instanceof FailureLog || !first.failure || !mayBeFromOlderNode(first.failure, namespace)) {
        return first;
      }
    }
    return sendUntilServed(transport, { path: `${locks}/${escaped}` }, bounded);
  });
  signal.throwIfAborted();
  if (outcome instanceof FailureLog) {
    throw outcome.toError(action);
  }
  if (outcome.failure) {
    throw outcome.failure.toError(action);
  }
  if (outcome.body.namespace !== namespace || outcome.body.lock !== lock) {
    throw new LockdError(`${action}: the response is about another lock; a proxy may have changed the path`);
  }
  return /** @type {import("../lockd").LockState} */ (/** @type {unknown} */ (outcome.body));
}

/**
 * An older node refuses the parameter lock, unless it has already refused the caller the lock named "-".
 * @param {import("./failure").Failure} failure
 * @param {string} namespace
 */
function mayBeFromOlderNode(failure, namespace) {
  return failure.status === 400 || failure.problem.needs === `read:${namespace}/-`;
}

module.exports = { readState };
