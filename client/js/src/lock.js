"use strict";

// The object that a callback gets.

const { now } = require("./clock");
const { reportMembers } = require("./report");

/** @typedef {import("./grant").Grant | import("./loan").Loan} Holder The locks of one call. */

/** @type {WeakMap<object, Holder>} By lock. */
const holders = new WeakMap();

// All locks share this descriptor, so that they also share their shape in the engine.
const SIGNAL = {
  enumerable: true,
  get() {
    const holder = holders.get(this);
    return holder && signalOf(holder);
  },
};

/**
 * Returns what the callback sees, which does not include the lease's secret.
 * @param {Holder} holder
 * @param {{tokens: number[], slots: number[], resources: string[]}} granted is frozen
 * @param {object} [methods] to add
 * @returns {import("../lockd").Lock}
 */
function newLock(holder, granted, methods) {
  const names = Object.freeze([...holder.want.names]);
  const tokens = Object.freeze(granted.tokens);
  const slots = Object.freeze(granted.slots);
  const resources = Object.freeze(granted.resources);
  const report = (/** @type {unknown} */ exitStatus, /** @type {unknown} */ reason) => {
    if (!holder.isFinished) {
      holder.report = reportMembers(exitStatus, reason);
    }
  };
  const lock = {
    name: names[0], names, mode: holder.want.mode, token: tokens[0], tokens,
    slot: slots[0], slots, resource: resources[0], resources, report, ...methods,
  };
  holders.set(lock, holder);
  return /** @type {import("../lockd").Lock} */ (Object.freeze(Object.defineProperty(lock, "signal", SIGNAL)));
}

/**
 * @param {Holder} holder
 * @returns {AbortSignal}
 */
function signalOf(holder) {
  if (!holder.controller) {
    const controller = new AbortController();
    const abort = () => controller.abort(holder.work.reason);
    if (holder.work.aborted) {
      abort();
    }
    holder.work.addEventListener("abort", abort);
    checkBeforeReads(controller.signal, () => holder.check(now()) || abortLostWork(holder));
    holder.controller = controller;
  }
  return holder.controller.signal;
}

/**
 * Aborts the work of a holder if it is lost. Another call completes one that an error has interrupted.
 * @param {Holder} holder
 */
function abortLostWork({ lost, work, controller }) {
  if (!lost) {
    return;
  }
  try {
    work.abort(lost);
  } finally {
    controller?.abort(work.reason);
  }
}

/**
 * Makes a signal call `check` before it reports its state. No timer fires while the event loop is blocked, and timers
 * are late after the machine has slept, so a plain signal would report a lock as held after its deadline.
 * @param {AbortSignal} signal
 * @param {() => void} check
 */
function checkBeforeReads(signal, check) {
  for (const property of ["aborted", "reason"]) {
    Object.defineProperty(signal, property, {
      get() {
        check();
        return Reflect.get(AbortSignal.prototype, property, signal);
      },
    });
  }
  Object.defineProperty(signal, "throwIfAborted", {
    value() {
      if (signal.aborted) {
        throw signal.reason;
      }
    },
  });
}

module.exports = { abortLostWork, holders, newLock };
