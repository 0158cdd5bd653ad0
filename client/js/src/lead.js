"use strict";

const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockdError, LockLostError } = require("./errors");
const { runInScope } = require("./scope");
const { isObject } = require("./settings");
const { link, sleep } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */

// A callback that only starts the leader's work and returns gives the leadership up immediately, and would be called
// hundreds of times a second. After a few brief terms in a row, lead warns, and pauses between terms.
const BRIEF_TERM_MS = 100;
const MAX_BRIEF_TERMS = 3;
const BRIEF_TERM_PAUSE_MS = 1000;

// A leader is always at work, so one that is cut off needs time to finish its step before its successor starts. It gets
// as long as under `lockd run`, but at most a sixth of the TTL, which leaves nearly half of it for renewals.
const MAX_STOP_MARGIN_MS = 5000;

// The nodes' limit for all keys and values.
const MAX_METADATA_BYTES = 4096;

/**
 * Adds election=true, so that monitoring does not report a standby as a stuck job, unless the caller's metadata has
 * its own value or no room.
 * @param {Record<string, string> | undefined} own
 * @returns {Record<string, string> | undefined}
 */
function candidateMetadata(own) {
  const marked = { election: "true", ...own };
  return Buffer.byteLength(Object.entries(marked).flat().join("")) > MAX_METADATA_BYTES ? own : marked;
}

/**
 * Runs the callback whenever the session holds the lock, until the signal aborts.
 * @param {import("./session").Session} session
 * @param {string} name
 * @param {import("../lockd").LeadOptions} options
 * @param {(lock: import("../lockd").Lock) => unknown} callback
 * @param {Signal} signal
 * @returns {Promise<void>}
 */
async function lead(session, name, options, callback, signal) {
  let briefTerms = 0;
  while (!signal.aborted) {
    // A controller for each term, so that listeners do not pile up on the signal.
    const term = new Cancellation();
    const unlink = link(signal, term);
    let grant;
    try {
      const { owner, ttlMs = session.ttlMs, metadata } = options;
      const stopMarginMs = Math.min(MAX_STOP_MARGIN_MS, ttlMs / 6);
      const terms = { owner, ttlMs, stopMarginMs, metadata: candidateMetadata(metadata) };
      grant = await session.acquire([name], terms, term);
      link(term, grant.work);
      await session.hold(grant, async (block) => {
        const began = now();
        try {
          await runInScope(block, callback);
        } finally {
          briefTerms = now() - began < BRIEF_TERM_MS ? briefTerms + 1 : 0;
        }
      }, term);
    } catch (error) {
      // A candidate stays one even if an operator has ended its wait.
      const isLost = grant === undefined ? error instanceof LockLostError && error.forced : grant.lost !== null;
      if (!isLost && !isAbortOf(signal, error)) {
        throw error;
      }
    } finally {
      unlink();
    }
    if (briefTerms === MAX_BRIEF_TERMS) {
      const advice = "it should settle only when lock.signal aborts";
      const problem = "the callback keeps returning immediately, which ends the leadership";
      session.warn(new LockdError(`lead ${name}: ${problem}; ${advice}`));
    }
    if (briefTerms >= MAX_BRIEF_TERMS) {
      await sleep(BRIEF_TERM_PAUSE_MS, signal);
    }
  }
}

/**
 * Reports whether an error only says that the signal has aborted. Node's APIs wrap the reason in an AbortError.
 * @param {Signal} signal
 * @param {unknown} error
 * @returns {boolean}
 */
function isAbortOf(signal, error) {
  return signal.aborted && (error === signal.reason || (isObject(error) && error.name === "AbortError"));
}

module.exports = { lead };
