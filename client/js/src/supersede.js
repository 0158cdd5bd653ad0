"use strict";

// The cluster orders superseding requests by their arrival, and those of one client can overtake each other on their
// connections. So a superseding call begins only when the cluster has ordered the client's previous one for that lock.
//
// A request that waits gets no response that could prove this. The newer call therefore sends a copy of it with a short
// wait, which the cluster takes for a retry. Any response to the copy shows that the key has its place in the order.
// Withdrawing the older call would do too, but would give up its place in the queue.

const { once } = require("node:events");
const { Acquisition, NO_RESPONSE_MS } = require("./acquire");
const { now } = require("./clock");
const { SupersededError } = require("./errors");
const { FailureLog } = require("./failure");
const { Gates } = require("./gates");
const { sendUntilServed } = require("./retry");
const { link, withTimeout } = require("./signals");
const { WaitPlan } = require("./wait-plan");

/** @typedef {import("./grant").Want} Want */

// If the copy arrives first, it keeps the place until the original does.
const COPY_WAIT = "100ms";

/** The superseding calls for one lock that are running or being withdrawn. */
class Line {
  constructor() {
    this.calls = 0;
    /** @type {Want | null} Of the calls that wait. */
    this.newest = null;
    /**
     * The call that has begun last, until the cluster is known to have ordered it. Only the call that has the turn may
     * use it.
     * @type {{acquisition: Acquisition, ended: AbortSignal} | null}
     */
    this.unordered = null;
  }

  /**
   * @param {Acquisition} acquisition
   * @param {AbortSignal} ended aborts when it has ended and is withdrawn
   */
  begin(acquisition, ended) {
    this.unordered = { acquisition, ended };
  }

  /**
   * Waits until no request of the previous call can count as new.
   * @param {import("./transport").Transport} transport
   * @param {AbortSignal} signal
   * @returns {Promise<boolean>} false if the signal has aborted
   */
  async awaitOrdered(transport, signal) {
    if (this.unordered) {
      const { acquisition: { plan, request }, ended } = this.unordered;
      const stop = new AbortController();
      const unlinks = [link(signal, stop), link(ended, stop)];
      const copy = { ...request, body: { ...request.body, wait: COPY_WAIT } };
      const outcome = plan.requestWaitMs > 0 && await sendUntilServed(transport, copy, stop.signal);
      const isServed = outcome && !(outcome instanceof FailureLog);
      // Any other refusal ends that call too.
      const isOrdered = isServed && (!outcome.failure || outcome.failure.code === "lock_held");
      if (!isOrdered && !stop.signal.aborted) {
        await once(stop.signal, "abort");
      }
      unlinks.forEach((unlink) => unlink());
    }
    this.unordered = signal.aborted ? this.unordered : null;
    return !signal.aborted;
  }
}

/** Sends the superseding calls of one client in the order in which they were made. */
class SupersedeOrder {
  /** @param {import("./acquire").Environment} environment */
  constructor(environment) {
    this.environment = environment;
    /** @type {Map<string, Line>} */
    this.lines = new Map();
    this.turns = new Gates(1);
  }

  /**
   * @param {Want} want
   * @param {AbortSignal} signal of this call alone; it rejects the wait with its reason
   * @returns {Promise<import("./grant").Grant>}
   */
  async acquire(want, signal) {
    signal.throwIfAborted();
    const key = `${want.locks[0].namespace}/${want.locks[0].lock}`;
    const end = now() + want.waitMs;
    const line = this.lines.get(key) || new Line();
    this.lines.set(key, line);
    line.calls++;
    line.newest = want.waitMs > 0 ? want : line.newest;
    const turn = this.turns.enter(key);
    const ended = new AbortController();
    let acquisition;
    try {
      const isOrdered = await withTimeout(want.waitMs + NO_RESPONSE_MS, signal, async (bounded) => {
        return await turn.admitted(bounded) && await line.awaitOrdered(this.environment.transport, bounded);
      });
      signal.throwIfAborted();
      if (!isOrdered) {
        throw new FailureLog().toError(`lock ${want.names[0]}`);
      }
      if (want.waitMs > 0 && line.newest && line.newest !== want) {
        const message = `lock ${want.names[0]}: superseded by a newer request of the same client`;
        throw new SupersededError(message, { lease_id: "", owner: line.newest.owner });
      }
      acquisition = new Acquisition(this.environment, want, new WaitPlan(now(), end, true));
      line.begin(acquisition, ended.signal);
      turn.leave();
      return await acquisition.run(signal);
    } finally {
      turn.leave();
      Promise.resolve(acquisition?.withdrawal).then(() => {
        ended.abort();
        if (--line.calls === 0) {
          this.lines.delete(key);
        }
      });
    }
  }
}

module.exports = { SupersedeOrder };
