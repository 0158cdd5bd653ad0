"use strict";

// The cluster orders superseding requests by their arrival, and those of one client can overtake each other on their
// connections. So a superseding call begins only when the cluster has ordered the client's previous one for that lock.
//
// A request that waits gets no response that could prove this. The newer call therefore sends a copy of it with a short
// wait, which the cluster takes for a retry. Any response to the copy shows that the key has its place in the order.
// Withdrawing the older call would do too, but would give up its place in the queue.

const { Acquisition, NO_RESPONSE_MS } = require("./acquire");
const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockHeldError, SupersededError } = require("./errors");
const { FailureLog } = require("./failure");
const { Gates } = require("./gates");
const { sendUntilServed } = require("./retry");
const { link, withTimeout } = require("./signals");
const { WaitPlan } = require("./wait-plan");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./grant").Want} Want */

// If the copy arrives first, it keeps the place until the original does.
const COPY_WAIT_MS = 100;

/** The superseding calls for one lock that are running or being withdrawn. */
class Line {
  constructor() {
    this.calls = 0;
    /** @type {Set<Want>} The calls with a wait that have not begun, the oldest first. */
    this.pending = new Set();
    /** @type {Set<Acquisition>} The calls that have begun and not ended, the oldest first. */
    this.running = new Set();
    /**
     * The call that has begun last, until the cluster is known to have ordered it. Only the call that has the turn may
     * use it.
     * @type {{request: import("./transport").Request | null, ended: Signal} | null} without a request if it is a try
     */
    this.unordered = null;
  }

  /**
   * @param {Acquisition} acquisition
   * @param {Signal} ended aborts when it has ended and is withdrawn
   */
  begin(acquisition, ended) {
    this.unordered = { request: acquisition.plan.requestWaitMs > 0 ? acquisition.request : null, ended };
    this.running.add(acquisition);
  }

  /**
   * Ends the calls that are older than one which the cluster has accepted. If their requests are stuck at a node, the
   * cluster has not superseded them, and would grant their retries once the lock is free.
   * @param {Acquisition} accepted
   */
  endOlderThan(accepted) {
    for (const older of this.running.has(accepted) ? this.running : []) {
      if (older === accepted) {
        return;
      }
      older.giveUp(supersededBy(older.want, accepted.want));
    }
  }

  /**
   * Waits until no request of the previous call can count as new.
   * @param {import("./transport").Transport} transport
   * @param {Signal} signal
   * @returns {Promise<boolean>} false if the signal has aborted
   */
  async awaitOrdered(transport, signal) {
    if (this.unordered) {
      const { request, ended } = this.unordered;
      const stop = new Cancellation();
      const unlinks = [link(signal, stop), link(ended, stop)];
      const copy = request && { ...request, body: { ...request.body, wait: `${COPY_WAIT_MS}ms` } };
      const outcome = copy && await sendUntilServed(transport, copy, stop);
      const isServed = outcome && !(outcome instanceof FailureLog);
      // Any other refusal ends that call too.
      const isOrdered = isServed && (!outcome.failure || outcome.failure.code === "lock_held");
      if (!isOrdered && !stop.aborted) {
        await new Promise((resolve) => stop.addEventListener("abort", () => resolve(undefined)));
      }
      unlinks.forEach((unlink) => unlink());
    }
    this.unordered = signal.aborted ? this.unordered : null;
    return !signal.aborted;
  }
}

/**
 * @param {Want} want
 * @param {Want} successor
 * @returns {SupersededError}
 */
function supersededBy(want, successor) {
  const message = `lock ${want.names[0]}: superseded by a newer request of the same client`;
  return new SupersededError(message, { lease_id: "", owner: successor.owner });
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
   * @param {Signal} signal of this call alone; it rejects the wait with its reason
   * @returns {Promise<import("./grant").Grant>}
   */
  async acquire(want, signal) {
    signal.throwIfAborted();
    if (want.rank !== undefined) { // the cluster orders such calls by their numbers, whichever arrives first
      const start = now();
      const plan = new WaitPlan(start, start + want.waitMs, want.ttlMs, true);
      return new Acquisition(this.environment, want, plan).run(signal);
    }
    const key = `${want.locks[0].namespace}/${want.locks[0].lock}`;
    const end = now() + want.waitMs;
    const line = this.lines.get(key) || new Line();
    this.lines.set(key, line);
    line.calls++;
    if (want.waitMs > 0) {
      line.pending.add(want);
    }
    const turn = this.turns.enter(key);
    const ended = new Cancellation();
    let acquisition;
    try {
      const isOrdered = await withTimeout(want.waitMs + NO_RESPONSE_MS, signal, async (bounded) => {
        return await turn.admitted(bounded) && await line.awaitOrdered(this.environment.transport, bounded);
      });
      signal.throwIfAborted();
      if (!isOrdered) {
        throw new FailureLog().toError(`lock ${want.names[0]}`);
      }
      if (line.pending.delete(want) && line.pending.size > 0) {
        const [successor] = line.pending;
        throw supersededBy(want, successor);
      }
      // A brief wait must not turn into a try, which supersedes nothing.
      const start = now();
      const plan = new WaitPlan(start, Math.max(end, start + Math.min(want.waitMs, COPY_WAIT_MS)), want.ttlMs, true);
      acquisition = new Acquisition(this.environment, want, plan);
      line.begin(acquisition, ended);
      turn.leave();
      const grant = await acquisition.run(signal);
      line.endOlderThan(acquisition);
      return grant;
    } catch (error) {
      if (acquisition && (error instanceof SupersededError || (error instanceof LockHeldError && want.waitMs > 0))) {
        line.endOlderThan(acquisition);
      }
      throw error;
    } finally {
      turn.leave();
      line.pending.delete(want);
      if (acquisition) {
        line.running.delete(acquisition);
      }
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
