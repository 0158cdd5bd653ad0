"use strict";

const { Acquisition } = require("./acquire");
const { now } = require("./clock");
const { LockHeldError } = require("./errors");
const { withTimeout } = require("./signals");
const { WaitPlan } = require("./wait-plan");

/**
 * Waits for locks, within the bounds of the client's crowd.
 * @param {import("./acquire").Environment} environment
 * @param {import("./grant").Want} want
 * @param {AbortSignal} signal of this call alone; it rejects the wait with its reason
 * @returns {Promise<import("./grant").Grant>}
 */
async function acquireInTurn(environment, want, signal) {
  const { crowd } = environment.transport;
  const end = now() + want.waitMs;
  const attempt = (plan = new WaitPlan(now(), end)) => new Acquisition(environment, want, plan).run(signal);
  if (want.waitMs === 0) {
    return attempt();
  }
  const [{ namespace, lock }] = want.locks;
  const seat = want.locks.length === 1 ? crowd.seats.enter(`${namespace}/${lock}`) : null;
  if (seat && !seat.isInside && !(await withTimeout(want.waitMs, signal, (bounded) => seat.admitted(bounded)))) {
    seat.leave();
    return attempt(WaitPlan.tryUntil(now())); // which shows who holds the lock, or that no node responds
  }
  crowd.waits++;
  try {
    if (crowd.waits > crowd.manyWaits) {
      try {
        return await attempt(WaitPlan.tryUntil(end));
      } catch (error) {
        if (!(error instanceof LockHeldError) || now() >= end) {
          throw error;
        }
      }
    }
    return await attempt();
  } finally {
    crowd.waits--;
    seat?.leave();
  }
}

module.exports = { acquireInTurn };
