"use strict";

const { now } = require("./clock");

// How long a call fails before the client warns. An election is over sooner.
const DELAY_MS = 5000;
// The least time between two warnings of a client.
const INTERVAL_MS = 30000;

/** Reports calls that keep failing. Otherwise a wrong address or CA would look like a lock that is never free. */
class OutageWarnings {
  /** @param {(warning: import("./errors").LockdError) => void} warn */
  constructor(warn) {
    this.warn = warn;
    this.nextAt = -Infinity;
  }

  /**
   * @param {number} since when a node last served the call, or it began
   * @param {string} action
   * @param {import("./failure").FailureLog} log
   */
  noteFailure(since, action, log) {
    const time = now();
    if (time - since >= DELAY_MS && time >= this.nextAt) {
      this.nextAt = time + INTERVAL_MS;
      this.warn(log.toError(`still trying to ${action}`));
    }
  }
}

module.exports = { OutageWarnings };
