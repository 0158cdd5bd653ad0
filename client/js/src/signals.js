"use strict";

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
  const timer = setTimeout(() => controller.abort(), ms);
  const unlink = link(parent, controller);
  try {
    return await work(controller.signal);
  } finally {
    clearTimeout(timer);
    unlink();
  }
}

/**
 * Aborts the controller when the signal aborts.
 * @param {AbortSignal | null | undefined} signal
 * @param {AbortController} controller
 * @returns {() => void} removes the listener, which a long-lived signal would otherwise keep
 */
function link(signal, controller) {
  if (!signal) {
    return () => {};
  }
  const abort = () => controller.abort(signal.reason);
  if (signal.aborted) {
    abort();
  }
  signal.addEventListener("abort", abort);
  return () => signal.removeEventListener("abort", abort);
}

module.exports = { sleep, withTimeout, link };
