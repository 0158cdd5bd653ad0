"use strict";

const { clearRealTimeout, setRealTimeout } = require("./real-time");

// The end of a timeout is counted in slices.
const SLICED_MS = 3000;
const MAX_SLICE_MS = 250;
// Node fires a longer timer immediately.
const MAX_TIMER_MS = 2 ** 31 - 1;

/**
 * Like setTimeout, but a blocked event loop uses up only one slice of the time. A request needs several turns of the
 * loop, and timers run before responses are read, so a plain timeout would blame the node for the client's own pause.
 * @param {() => void} callback
 * @param {number} ms may be Infinity
 * @returns {() => void} cancels the timeout
 */
function setPatientTimeout(callback, ms) {
  if (ms === Infinity) {
    return () => {};
  }
  const sliceMs = Math.min(ms / 8, MAX_SLICE_MS);
  let leftMs = Math.max(ms, 0);
  /** @type {import("./real-time").Timer} */
  let timer;
  const startTimer = () => {
    const stepMs = leftMs > SLICED_MS ? Math.min(leftMs - SLICED_MS, MAX_TIMER_MS) : Math.min(leftMs, sliceMs);
    leftMs -= stepMs;
    timer = setRealTimeout(leftMs >= 1 ? startTimer : callback, stepMs);
  };
  startTimer();
  return () => clearRealTimeout(timer);
}

module.exports = { setPatientTimeout };
