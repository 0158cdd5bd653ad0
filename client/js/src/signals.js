"use strict";

const { setPatientTimeout } = require("./timers");

/**
 * Resolves after a time, or as soon as the signal aborts.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
function sleep(ms, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(wake, signal.aborted ? 0 : ms);
    signal.addEventListener("abort", wake);
    function wake() {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    }
  });
}

/**
 * Runs work with a signal that aborts after a time, or with the parent.
 * @template T
 * @param {number} ms
 * @param {AbortSignal | null} parent
 * @param {(signal: AbortSignal) => Promise<T>} work
 * @returns {Promise<T>}
 */
async function withTimeout(ms, parent, work) {
  const controller = new AbortController();
  const cancel = setPatientTimeout(() => controller.abort(), ms);
  const unlink = link(parent, controller);
  try {
    return await work(controller.signal);
  } finally {
    cancel();
    unlink();
  }
}

/**
 * All links to a signal share one listener, because Node warns of a leak when a signal has more than ten.
 * @type {WeakMap<AbortSignal, {controllers: Set<AbortController>, listener: () => void}>}
 */
const links = new WeakMap();

/**
 * Aborts the controller when the signal aborts.
 * @param {AbortSignal | null | undefined} signal
 * @param {AbortController} controller
 * @returns {() => void} removes the link, which a long-lived signal would otherwise keep; call it at most once
 */
function link(signal, controller) {
  if (!signal) {
    return () => {};
  }
  if (signal.aborted) {
    controller.abort(signal.reason);
    return () => {};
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
 * @param {AbortSignal} signal
 * @returns {{controllers: Set<AbortController>, listener: () => void}}
 */
function addListener(signal) {
  /** @type {Set<AbortController>} */
  const controllers = new Set();
  const listener = () => controllers.forEach((controller) => controller.abort(signal.reason));
  signal.addEventListener("abort", listener);
  links.set(signal, { controllers, listener });
  return { controllers, listener };
}

module.exports = { sleep, withTimeout, link };
