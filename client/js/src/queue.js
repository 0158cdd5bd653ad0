"use strict";

const { Acquisition, CUT_SHORT, NO_RESPONSE_MS, doubtRefusal, lineOfTry } = require("./acquire");
const { seatOf } = require("./any");
const { now } = require("./clock");
const { LockHeldError } = require("./errors");
const { FailureLog } = require("./failure");
const { withTimeout } = require("./signals");
const { WaitPlan } = require("./wait-plan");

/** @typedef {import("./cancellation").Signal} Signal */

/**
 * Waits for locks, within the bounds of the client's crowd.
 * @param {import("./acquire").Environment} environment
 * @param {import("./grant").Want} want
 * @param {Signal} signal of this call alone; it rejects the wait with its reason
 * @returns {Promise<import("./grant").Grant>}
 */
async function acquireInTurn(environment, want, signal) {
  const { crowd } = environment.transport;
  const end = now() + want.waitMs;
  if (want.waitMs === 0) {
    return tryInTurn(environment, want, end + maxOutageAtStart(want) - NO_RESPONSE_MS, signal);
  }
  const seatName = seatOf(want);
  const seat = seatName === null ? null : crowd.seats.enter(seatName);
  if (seat && !seat.isInside && !(await withTimeout(want.waitMs, signal, (bounded) => seat.admitted(bounded)))) {
    seat.leave();
    return tryInTurn(environment, want, end, signal); // which shows who holds the lock, or that no node responds
  }
  crowd.waits++;
  try {
    if (crowd.triesFirst) {
      try {
        return await tryInTurn(environment, want, end, signal);
      } catch (error) {
        if (!(error instanceof LockHeldError) || now() >= end) {
          throw error;
        }
      }
    }
    const acquisition = new Acquisition(environment, want, new WaitPlan(now(), end, want.ttlMs));
    return await acquisition.run(signal).catch(async (reason) => {
      if (reason !== CUT_SHORT) {
        throw reason;
      }
      const failure = await acquisition.withdrawal; // or the try could be refused because of the call's own grant
      return tryInTurn(environment, want, end, signal).catch((error) => {
        throw failure && error instanceof LockHeldError ? doubtRefusal(error) : error;
      });
    });
  } finally {
    crowd.waits--;
    seat?.leave();
  }
}

/**
 * Returns for how long a try waits for the cluster. A grant after the hold of another host's run would run a job twice.
 * @param {{holdMs: number, maxOutageMs: number}} want
 * @returns {number}
 */
function maxOutageAtStart({ holdMs, maxOutageMs }) {
  return Math.max(Math.min(maxOutageMs, holdMs / 2), NO_RESPONSE_MS);
}

/**
 * Tries the locks without waiting for them. The Acquisition is made only when its turn has come, because thousands of
 * calls may be queued.
 * @param {import("./acquire").Environment} environment
 * @param {import("./grant").Want} want
 * @param {number} end of the call's wait, until which failures are retried
 * @param {Signal} signal
 * @returns {Promise<import("./grant").Grant>}
 */
function tryInTurn(environment, want, end, signal) {
  const { crowd } = environment.transport;
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const stopWaiting = () => {
      cancelTimeout();
      signal.removeEventListener("abort", giveUp);
    };
    const giveUp = () => {
      stopWaiting();
      endTurn(false);
      reject(signal.aborted ? signal.reason : new FailureLog().toError(`lock ${want.names.join(", ")}`));
    };
    const cancelTimeout = crowd.setTimeout(giveUp, end + NO_RESPONSE_MS - now());
    const endTurn = crowd.takeTurn(lineOfTry(want), () => {
      stopWaiting();
      // After a long queue, the nodes still get some time.
      const plan = WaitPlan.tryUntil(Math.max(end, now() - NO_RESPONSE_MS / 2));
      resolve(new Acquisition(environment, want, plan).run(signal, endTurn));
    });
    signal.addEventListener("abort", giveUp);
  });
}

module.exports = { acquireInTurn, maxOutageAtStart, tryInTurn };
