"use strict";

const { now } = require("./clock");
const { LockdError } = require("./errors");
const { FailureLog } = require("./failure");
const { parseName } = require("./options");
const { CALL_TIMEOUT_MS, isServed, pauseAfter, sendWithin } = require("./retry");
const { sleep } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Request} Request */
/** @typedef {import("./transport").Outcome} Outcome */
/** @typedef {import("../lockd").LockState} LockState */

const STATE_TIMEOUT_MS = 10000;
// A node that hangs can hide a change for this long.
const WATCH_WAIT_MS = 10000;

/**
 * @param {import("./transport").Transport} transport
 * @param {string} name
 * @param {Signal} signal
 * @returns {Promise<LockState>}
 */
function readState(transport, name, signal) {
  return read(name, [], signal, (request) => sendWithin(transport, request, STATE_TIMEOUT_MS, signal));
}

/**
 * Reads a lock when its index has grown, or after a while. It keeps trying while no node responds.
 * @param {import("./acquire").Environment} environment
 * @param {string} name
 * @param {number} index -1 reads it immediately
 * @param {Signal} signal
 * @returns {Promise<LockState>}
 */
function readChange({ transport, outages }, name, index, signal) {
  const waitMs = index < 0 ? 0 : WATCH_WAIT_MS;
  return read(name, index < 0 ? [] : [`index=${index}`, `wait=${waitMs}ms`], signal, async (request) => {
    const log = new FailureLog();
    for (let failures = 1, since = now(); !signal.aborted; failures++) {
      const outcome = await transport.send(transport.nodes.choose(), request, waitMs + CALL_TIMEOUT_MS, signal);
      const { failure, sentAt } = outcome;
      if (!failure || isServed(outcome) || signal.aborted) {
        return outcome;
      }
      if (now() - sentAt > CALL_TIMEOUT_MS && !failure.isSilence) {
        since = now(); // it is no outage if a proxy ends each request after a while
      }
      log.add(failure);
      outages.noteFailure(since, `watch ${name}`, log);
      await sleep(pauseAfter(failures, transport.nodes.size, failure.retryAfterMs), signal);
    }
    return log;
  });
}

/**
 * @param {string} name
 * @param {string[]} parameters of the query
 * @param {Signal} signal
 * @param {(request: Request) => Promise<Outcome | FailureLog>} send
 * @returns {Promise<LockState>}
 */
async function read(name, parameters, signal, send) {
  const { namespace, lock } = parseName(name);
  const action = `read ${name}`;
  const escaped = encodeURIComponent(lock);
  const sendFor = (/** @type {string} */ segment, /** @type {string[]} */ query) => {
    const path = `/v1/namespaces/${encodeURIComponent(namespace)}/locks/${segment}`;
    return send({ path: query.length > 0 ? `${path}?${query.join("&")}` : path, namespace });
  };
  // A proxy may decode the path, but leaves the query alone.
  let outcome = escaped === lock ? null : await sendFor("-", [`lock=${escaped}`, ...parameters]);
  const refusal = outcome instanceof FailureLog ? null : outcome?.failure;
  if (!outcome || (refusal && mayBeFromOlderNode(refusal, namespace))) {
    outcome = await sendFor(escaped, parameters);
  }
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
  return /** @type {LockState} */ (/** @type {unknown} */ (outcome.body));
}

/**
 * An older node refuses the parameter lock, unless it has already refused the caller the lock named "-".
 * @param {import("./failure").Failure} failure
 * @param {string} namespace
 */
function mayBeFromOlderNode(failure, namespace) {
  return failure.status === 400 || failure.problem.needs === `read:${namespace}/-`;
}

module.exports = { readChange, readState };
