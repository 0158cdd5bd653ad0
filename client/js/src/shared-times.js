"use strict";

const [RENEW_AT, DEADLINE, WORKER_DEADLINE, HAS_ENDED] = [0, 1, 2, 3];
const BYTES = 4 * BigInt64Array.BYTES_PER_ELEMENT;

/**
 * The times of one grant, in memory that its thread shares with the worker of heartbeat.js. They are on the clock of
 * the grant's thread, and each has one writer.
 */
class SharedTimes {
  constructor(buffer = new SharedArrayBuffer(BYTES)) {
    this.buffer = buffer;
    /** @private */
    this.cells = new BigInt64Array(buffer);
  }

  /** @param {{renewAt: number, deadline: number}} grant after a renewal by its own thread */
  publish({ renewAt, deadline }) {
    this.store(DEADLINE, deadline);
    this.store(RENEW_AT, renewAt);
  }

  /** Ends the worker's order. */
  end() {
    this.store(HAS_ENDED, 1);
  }

  get hasEnded() {
    return this.load(HAS_ENDED) === 1;
  }

  get renewAt() {
    return this.load(RENEW_AT);
  }

  /** The later of both threads' deadlines. */
  get deadline() {
    return Math.max(this.load(DEADLINE), this.workerDeadline);
  }

  /** It is 0 until the worker has renewed the grant. */
  get workerDeadline() {
    return this.load(WORKER_DEADLINE);
  }

  set workerDeadline(time) {
    this.store(WORKER_DEADLINE, time);
  }

  /**
   * @private
   * @param {number} index
   */
  load(index) {
    return Number(Atomics.load(this.cells, index));
  }

  /**
   * @private
   * @param {number} index
   * @param {number} value
   */
  store(index, value) {
    Atomics.store(this.cells, index, BigInt(Math.floor(value)));
  }
}

module.exports = { SharedTimes };
