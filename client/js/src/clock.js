"use strict";

const os = require("node:os");
const { performance } = require("node:perf_hooks");
const { timeOfDay } = require("./real-time");

// A smaller difference between two clocks is rounding or a correction of the time of day.
const MIN_SLEEP_MS = 100;

/**
 * Returns a monotonic clock that also runs while the machine sleeps, as leases do. Whatever `witness` gains on `awake`
 * counts as sleep. If the witness is set forward, locks are given up too early, never too late.
 * @param {() => number} awake cannot be set, but may stop during sleep
 * @param {() => number} witness runs during sleep
 * @param {boolean} canBeSet whether the witness can go back
 * @returns {() => number} milliseconds
 */
function newClock(awake, witness, canBeSet) {
  let asleep = 0;
  let lead = witness() - awake();
  return () => {
    // In this order, a pause between the two readings does not look like sleep.
    const witnessed = witness();
    const time = awake();
    const gained = witnessed - time - lead;
    if (gained > MIN_SLEEP_MS) {
      asleep += gained;
      lead += gained;
    } else if (canBeSet && gained < -MIN_SLEEP_MS) {
      lead += gained;
    }
    return time + asleep;
  };
}

// On Linux the uptime is CLOCK_BOOTTIME. Elsewhere it has whole seconds or follows the time of day.
const now = process.platform === "linux"
  ? newClock(() => performance.now(), () => os.uptime() * 1000, false)
  : newClock(() => performance.now(), timeOfDay, true);

/**
 * Returns how far `now` is ahead of a clock that all threads share. Each thread has its own origin. The offset grows
 * when the machine sleeps, and a pause between the two readings makes it too small.
 * @returns {number}
 */
function threadOffset() {
  return now() - process.uptime() * 1000; // fake timers replace process.hrtime
}

/**
 * Returns how far `now` is ahead of another thread's. A pause or a sleep can only make the result too large, so a
 * deadline that is converted to the other thread's clock is never too late.
 * @param {number} offset the other thread's, from before this call
 * @returns {number}
 */
function shiftFrom(offset) {
  const shared = process.uptime() * 1000;
  return now() - shared - offset;
}

module.exports = { newClock, now, shiftFrom, threadOffset };
