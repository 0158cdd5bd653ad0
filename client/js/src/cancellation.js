"use strict";

/**
 * What the client's own code uses of an AbortSignal.
 * @typedef {object} Signal
 * @property {boolean} aborted
 * @property {unknown} reason
 * @property {() => void} throwIfAborted
 * @property {(type: "abort", listener: () => void) => void} addEventListener
 * @property {(type: "abort", listener: () => void) => void} removeEventListener
 */

/**
 * An AbortController that is its own signal. A call needs several, and Node's take kilobytes each, which adds up to
 * hundreds of megabytes for ten thousand calls.
 */
class Cancellation {
  constructor() {
    this.aborted = false;
    /** @type {unknown} */
    this.reason = undefined;
    /** @type {(() => void)[]} There are never more than a few. */
    this.listeners = [];
  }

  /** @param {unknown} [reason] */
  abort(reason) {
    if (!this.aborted) {
      [this.aborted, this.reason] = [true, reason];
      while (this.listeners.length > 0) {
        this.listeners.shift()?.();
      }
    }
  }

  throwIfAborted() {
    if (this.aborted) {
      throw this.reason;
    }
  }

  /**
   * @param {"abort"} _type
   * @param {() => void} listener
   */
  addEventListener(_type, listener) {
    this.listeners = this.listeners.concat(listener); // unlike push, this reserves no room for more
  }

  /**
   * @param {"abort"} _type
   * @param {() => void} listener
   */
  removeEventListener(_type, listener) {
    const i = this.listeners.indexOf(listener);
    if (i >= 0) {
      this.listeners.splice(i, 1);
    }
  }
}

module.exports = { Cancellation };
