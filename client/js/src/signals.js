"use strict";

const { Cancellation } = require("./cancellation");
const { clearRealTimeout, setRealTimeout } = require("./real-time");
const { setPatientTimeout } = require("./timers");

/** @typedef {import("./cancellation").Signal} Signal */

/**
 * Resolves after a time, or as soon as the signal aborts.
 * @param {number} ms
 * @param {Signal} signal
 * @returns {Promise<void>}
 */
function sleep(ms, signal) {
  return new Promise((resolve) => {
    const timer = setRealTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", wake);
    function wake() {
      clearRealTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    }
  });
}

/**
 * Runs work with a signal that aborts after a time, or with the parent.
 * @template T
 * @param {number} ms
 * @param {Signal | null | undefined} parent
 * @param {(signal: Signal) => Promise<T>} work
 * @returns {Promise<T>}
 */
async function withTimeout(ms, parent, work) {
  const controller = new Cancellation();
  const cancel = setPatientTimeout(() => controller.abort(), ms);
  const unlink = link(parent, controller);
  try {
    return await work(controller);
  } finally {
    cancel();
    unlink();
  }
}

/**
 * All links to a caller's signal share one listener, because Node warns of a leak when a signal has more than ten.
 * @type {WeakMap<Signal, {controllers: Set<Cancellation>, listener: () => void}>}
 */
const links = new WeakMap();

function doNothing() {}

/**
 * Aborts the controller when the signal aborts.
 * @param {Signal | null | undefined} signal
 * @param {Cancellation} controller
 * @returns {() => void} removes the link, which a long-lived signal would otherwise keep; call it at most once
 */
function link(signal, controller) {
  if (!signal) {
    return doNothing;
  }
  if (signal.aborted) {
    controller.abort(signal.reason);
    return doNothing;
  }
  if (signal instanceof Cancellation) {
    const abort = () => controller.abort(signal.reason);
    signal.addEventListener("abort", abort);
    return () => signal.removeEventListener("abort", abort);
  }
  const { controllers, listener } = links.get(signal) || addListener(signal);
  controllers.add(controller);
  return () => {
    controllers.delete(controller);
    if (controllers.size === 0) {
      signal.removeEventListener("abort", listener);
      links.delete(signal);
    }
  };
}

/**
 * @param {Signal} signal
 * @returns {{controllers: Set<Cancellation>, listener: () => void}}
 */
function addListener(signal) {
  /** @type {Set<Cancellation>} */
  const controllers = new Set();
  const listener = () => controllers.forEach((controller) => controller.abort(signal.reason));
  signal.addEventListener("abort", listener);
  links.set(signal, { controllers, listener });
  return { controllers, listener };
}

module.exports = { sleep, withTimeout, link };
