"use strict";

const { isObject } = require("./settings");
const { link } = require("./signals");

/**
 * Runs the callback whenever the session holds the lock, until the signal aborts.
 * @param {import("./session").Session} session
 * @param {string} name
 * @param {Record<string, string> | undefined} metadata
 * @param {(lock: import("../lockd").Lock) => unknown} callback
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function lead(session, name, metadata, callback, signal) {
  while (!signal.aborted) {
    // A controller for each term, so that listeners do not pile up on the signal.
    const term = new AbortController();
    const unlink = link(signal, term);
    let grant;
    try {
      grant = await session.acquire([name], { metadata }, term.signal);
      link(term.signal, grant.work);
      await session.hold(grant, (lock) => {
        lock.signal.throwIfAborted();
        return callback(lock);
      });
    } catch (error) {
      const isLost = grant !== undefined && grant.lost !== null;
      if (!isLost && !isAbortOf(signal, error)) {
        throw error;
      }
    } finally {
      unlink();
    }
  }
}

/**
 * Reports whether an error only says that the signal has aborted. Node's APIs wrap the reason in an AbortError.
 * @param {AbortSignal} signal
 * @param {unknown} error
 * @returns {boolean}
 */
function isAbortOf(signal, error) {
  return signal.aborted && (error === signal.reason || (isObject(error) && error.name === "AbortError"));
}

module.exports = { lead };
