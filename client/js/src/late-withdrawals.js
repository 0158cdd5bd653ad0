"use strict";

const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { setBackgroundTimeout } = require("./real-time");
const { withdraw } = require("./withdraw");

// For how long a cluster remembers the key of an acquire.
const KEY_LIFETIME_MS = 120000;
const PAUSE_MS = 1000;

/**
 * Retries the failed withdrawals of acquires with a hold, whose grants would pass for running jobs. It sends one at a
 * time, however many calls fail in an outage, and the process can exit in the pause after each failure.
 */
class LateWithdrawals {
  /** @param {import("./transport").Transport} transport */
  constructor(transport) {
    this.transport = transport;
    /** @type {Set<{want: import("./grant").Want, request: import("./transport").Request, endsAt: number}>} */
    this.pending = new Set();
    this.closed = new Cancellation();
  }

  /**
   * @param {import("./grant").Want} want
   * @param {import("./transport").Request} request
   */
  add(want, request) {
    this.pending.add({ want, request, endsAt: now() + KEY_LIFETIME_MS });
    if (this.pending.size === 1) {
      this.retryLater();
    }
  }

  close() {
    this.closed.abort();
  }

  /** @private */
  retryLater() {
    setBackgroundTimeout(() => this.retry(), PAUSE_MS, { ref: false });
  }

  /** @private */
  async retry() {
    for (const entry of this.pending) {
      const isWanted = !this.closed.aborted && now() < entry.endsAt;
      const problem = isWanted && await withdraw(this.transport, entry.want, entry.request, this.closed);
      this.pending.delete(entry);
      if (problem) {
        this.pending.add(entry); // behind the others, whose groups may have a leader
        this.retryLater();
        return;
      }
    }
  }
}

module.exports = { LateWithdrawals };
