"use strict";

const { now } = require("./clock");
const { LockdError } = require("./errors");
const { FailureLog } = require("./failure");
const { parseName } = require("./options");
const { CALL_TIMEOUT_MS } = require("./pace");
const { isServed, pauseAfter, sendWithin } = require("./retry");
const { sleep } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Request} Request */
/** @typedef {import("./transport").Outcome} Outcome */
/** @typedef {import("../lockd").LockState} LockState */

const STATE_TIMEOUT_MS = 10000;
// A node that hangs can hide a change for this long.
const WATCH_WAIT_MS = 10000;
const MAX_HOLDERS = 10000;

/**
 * @param {import("./transport").Transport} transport
 * @param {string} name
 * @param {Signal} signal
 * @returns {Promise<LockState>}
 */
async function readState(transport, name, signal) {
  const readPage = (/** @type {string[]} */ parameters) => {
    return read(name, parameters, signal, (request) => sendWithin(transport, request, STATE_TIMEOUT_MS, signal));
  };
  return withAllHolders(name, await readPage([]), readPage);
}

/**
 * Reads a lock when its index has changed. It keeps trying while no node responds.
 * @param {import("./acquire").Environment} environment
 * @param {string} name
 * @param {number} index -1 reads it immediately
 * @param {Signal} signal
 * @returns {Promise<LockState>}
 */
async function readChange(environment, name, index, signal) {
  const waitMs = index < 0 ? 0 : WATCH_WAIT_MS;
  const query = index < 0 ? [] : [`index=${index}`, `wait=${waitMs}ms`];
  for (;;) {
    const first = await readPatiently(environment, name, query, waitMs, signal);
    if (first.index !== index) { // without a change, the node responds at the end of the wait
      return withAllHolders(name, first, (parameters) => readPatiently(environment, name, parameters, 0, signal));
    }
  }
}

/**
 * Adds the holders of the further pages, up to the limit. The pages are separate reads. The result has the index of the
 * first, so a watch reads the lock again if it has changed in between.
 * @param {string} name
 * @param {LockState} first
 * @param {(parameters: string[]) => Promise<LockState>} readPage
 * @returns {Promise<LockState>}
 */
async function withAllHolders(name, first, readPage) {
  if (!first.holders_next) {
    return first;
  }
  const holders = [...first.holders];
  let page = first;
  while (page.holders_next && holders.length < MAX_HOLDERS) {
    const after = page.holders_next;
    page = await readPage([`holders_after=${after}`]);
    if (page.holders.some(({ token }) => token <= after) || (page.holders_next && page.holders.length === 0)) {
      throw new LockdError(`read ${name}: the response is not the next page; a proxy may have changed the query`);
    }
    holders.push(...page.holders);
  }
  const state = { ...first, holders: holders.slice(0, MAX_HOLDERS), holders_count: holders.length };
  if (page.holders_next || holders.length > MAX_HOLDERS) {
    state.holders_next = holders[MAX_HOLDERS - 1].token;
    state.holders_count = Math.max(page.holders_count, MAX_HOLDERS + 1); // listed holders may have left since
  } else {
    delete state.holders_next;
  }
  return state;
}

/**
 * @param {string} name
 * @param {LockState} state
 * @returns {LockdError} the warning for a state that has holders_next
 */
function cutListWarning(name, { holders, holders_count: count }) {
  return new LockdError(`read ${name}: the list has only the first ${holders.length} of ${count} holders`);
}

/**
 * Reads one page, and keeps trying while no node responds.
 * @param {import("./acquire").Environment} environment
 * @param {string} name
 * @param {string[]} parameters of the query
 * @param {number} waitMs for which they let the node wait
 * @param {Signal} signal
 * @returns {Promise<LockState>}
 */
function readPatiently({ transport, outages }, name, parameters, waitMs, signal) {
  return read(name, parameters, signal, async (request) => {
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
  // A proxy may decode the path, but leaves the query alone.
  const [segment, query] = escaped === lock ? [lock, parameters] : ["-", [`lock=${escaped}`, ...parameters]];
  const path = `/v1/namespaces/${encodeURIComponent(namespace)}/locks/${segment}`;
  const outcome = await send({ path: query.length > 0 ? `${path}?${query.join("&")}` : path, namespace });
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

module.exports = { cutListWarning, readChange, readState };
