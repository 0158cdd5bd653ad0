"use strict";

// An application's tests may install fake timers, before or after they load the client. Leases expire in real time all
// the same, so the client takes its timers and the time of day from here, and never from the globals.

const { AsyncResource } = require("node:async_hooks");
const { setTimeout, clearTimeout } = require("node:timers");
const vm = require("node:vm");

/** @typedef {NodeJS.Timeout | AbortController} Timer */
/** @typedef {{wait(ms: number, options: object): Promise<void>, yield(): Promise<void>}} Scheduler */

// Jest replaces only the globals. node:test and Sinon also replace the exports of node:timers, with functions that have
// other names. They leave the scheduler's prototype alone, but its timers are too slow to cancel for everyday use.
const hasRealTimers = Object.entries({ setTimeout, clearTimeout }).every(([key, f]) => f.name === key);
const scheduler = Reflect.get(require("node:timers/promises"), "scheduler");
/** @type {() => Scheduler} */
const realScheduler = () => Object.getPrototypeOf(scheduler);

// The async context in which the client was loaded. Without emitDestroy, Jest would report an open handle.
const background = new AsyncResource("lockd").emitDestroy();

/** @type {(() => number) | undefined} */
let realDateNow;

/**
 * @param {() => void} callback
 * @param {number} ms
 * @param {{ref?: boolean}} [options] whether the timer keeps the process alive, as it does by default
 * @returns {Timer}
 */
function setRealTimeout(callback, ms, options) {
  const ref = options?.ref ?? true;
  if (hasRealTimers) {
    const timer = setTimeout(callback, ms);
    return ref ? timer : timer.unref();
  }
  const controller = new AbortController();
  const { signal } = controller;
  const wait = realScheduler().wait.call(scheduler, ms, { signal, ref });
  wait.then(() => signal.aborted || callback(), (error) => {
    if (!signal.aborted) {
      throw error;
    }
  });
  return controller;
}

/**
 * Like setRealTimeout, for work that serves many callers. Tracers and loggers keep a request in an AsyncLocalStorage,
 * and would otherwise attribute all that work to the caller that happened to start the timer.
 * @type {typeof setRealTimeout}
 */
const setBackgroundTimeout = (callback, ms, options) => {
  return background.runInAsyncScope(() => setRealTimeout(callback, ms, options));
};

/** @param {Timer | undefined} timer */
function clearRealTimeout(timer) {
  if (timer && "abort" in timer) {
    timer.abort();
  } else if (timer) {
    clearTimeout(timer);
  }
}

/**
 * Like queueMicrotask, which Jest replaces.
 * @param {() => void} callback
 */
function queueRealMicrotask(callback) {
  Promise.resolve().then(callback);
}

/** @returns {number} like Date.now */
function timeOfDay() {
  const dateNow = realDateNow ?? vm.runInNewContext("Date.now"); // a new context has a Date of its own
  realDateNow = dateNow;
  return dateNow();
}

module.exports = { setRealTimeout, setBackgroundTimeout, clearRealTimeout, queueRealMicrotask, timeOfDay };
