"use strict";

const { randomUUID } = require("node:crypto");
const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockdError, LockLostError } = require("./errors");
const { Failure, FailureLog } = require("./failure");
const { Grant } = require("./grant");
const { CALL_TIMEOUT_MS, HEDGE_DELAY_MS } = require("./pace");
const { clearRealTimeout, setRealTimeout } = require("./real-time");
const { MAX_UNCONFIRMED_MS, MIN_PAUSE_MS, isServed, pauseAfter } = require("./retry");
const { setPatientTimeout } = require("./timers");
const { withdraw } = require("./withdraw");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Outcome} Outcome */
/** @typedef {{node: import("./nodes").Node, sentAt: number, connection: Cancellation}} OpenRequest */

// How long a bounded wait continues after its end if no node responds.
const NO_RESPONSE_MS = 10000;
// Ends a wait whose time is over while its request is probably in the queue, so that no refusal names the holders.
const CUT_SHORT = Symbol("cut short");
// Once the successor of a waiting request is due, retries pause for a share of the time that is left, or the minimum.
const HANDOVER_PAUSE_SHARE = 0.1;
const MIN_HANDOVER_PAUSE_MS = 200;
// Node fires a longer timer immediately.
const MAX_TIMER_MS = 2 ** 31 - 1;

/**
 * @typedef {object} Environment
 * @property {import("./transport").Transport} transport
 * @property {import("./outage").OutageWarnings} outages
 * @property {import("./late-withdrawals").LateWithdrawals} lateWithdrawals
 * @property {(cleanup: Promise<LockdError | null>) => void} addCleanup takes work that outlives the call
 */

/** One wait for locks: overlapping requests with one Idempotency-Key, which share one place in the queue. */
class Acquisition {
  /**
   * @param {Environment} environment
   * @param {import("./grant").Want} want
   * @param {import("./wait-plan").WaitPlan} plan
   */
  constructor(environment, want, plan) {
    this.environment = environment;
    this.nodes = environment.transport.nodes;
    this.want = want;
    this.crowd = environment.transport.crowd;
    /** @type {{resolve: (grant: Grant) => void, reject: (reason: unknown) => void, unlink: () => void} | null} */
    this.caller = null;
    this.plan = plan;
    this.request = this.buildRequest();
    this.isOver = false;
    /** @type {OpenRequest[]} The oldest first. */
    this.open = [];
    /** @type {OpenRequest[]} Still open, but not relied on: see leaveNode. */
    this.doubted = [];
    this.lastSentAt = -Infinity;
    /** When a request is due in any case, if it is later than lastSentAt: see planLastChance. */
    this.lastChanceAt = -Infinity;
    /** @type {ReturnType<import("./gates").Gates["enter"]> | null} Allows a second request once it is inside. */
    this.spare = null;
    /** @type {((wasServed: boolean) => void) | null} Ends the turn of a try, which lasts while it has open requests. */
    this.endTurn = null;
    /** @type {Promise<unknown> | null} */
    this.withdrawal = null;
    /** @type {Failure | null} The last lock_held. */
    this.refusal = null;
    /** Until when the key was certainly not superseded. */
    this.confirmedAt = now();
    /** Until when the cluster certainly remembers a grant whose response was lost. */
    this.keyKnownUntil = Infinity;
    this.log = new FailureLog();
    this.failuresInRow = 0;
    /** When a node last failed. */
    this.failedAt = -Infinity;
    /** Responses in a row that ask for a retry after the end of the wait. */
    this.closedResponses = 0;
    /** When a node last seemed to have the call in its queue, or the call began. */
    this.servedAt = now();
    /** @type {Record<string, import("./real-time").Timer>} */
    this.timers = {};
    /** @type {(() => void) | null} */
    this.cancelTimeout = null;
  }

  /** @private */
  get action() {
    return `lock ${this.want.anyOrder ? "any of " : ""}${this.want.names.join(", ")}`;
  }

  /**
   * @param {Signal} signal of this call alone; it rejects the wait with its reason
   * @param {((wasServed: boolean) => void) | null} [endTurn] of a try that has its first turn already
   * @returns {Promise<Grant>}
   */
  run(signal, endTurn = null) {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      this.endTurn = endTurn;
      const cancel = () => this.giveUp(signal.reason);
      signal.addEventListener("abort", cancel);
      this.caller = { resolve, reject, unlink: () => signal.removeEventListener("abort", cancel) };
      const timeoutMs = this.plan.end + NO_RESPONSE_MS - now();
      this.cancelTimeout = setPatientTimeout(() => this.timeOut(), timeoutMs);
      this.sendInTurn();
    });
  }

  /** @private */
  timeOut() {
    this.giveUp((this.refusal || this.log).toError(this.action));
  }

  /** @private */
  get hasSpare() {
    return this.spare !== null && this.spare.isInside;
  }

  /**
   * When the newest open request needs a successor at the latest.
   * @private
   */
  get handoverAt() {
    return this.open.length === 0 ? Infinity : this.plan.successorAt(this.open[this.open.length - 1].sentAt, false);
  }

  /**
   * Names go in the body or the query, where no proxy changes them.
   * @private
   * @returns {import("./transport").Request}
   */
  buildRequest() {
    const { locks, mode, limit, permits, slots, pool, supersede, metadata, owner, ttlMs, holdMs } = this.want;
    const terms = { mode, limit, permits, slots, pool };
    // The lease has to outlast the hold if the process crashes.
    const options = { ttl: `${Math.max(ttlMs, holdMs)}ms`, wait: `${this.plan.requestWaitMs}ms`, owner, metadata };
    const [{ namespace, lock }] = locks;
    const job = this.want.isJob ? `hold=${holdMs}ms` : "";
    const common = { namespace, key: randomUUID(), heldLeases: this.want.heldLeases, job };
    if (supersede) { // which multi-locks refuse
      const path = `/v1/namespaces/${encodeURIComponent(namespace)}/locks/-/acquire?lock=${encodeURIComponent(lock)}`;
      return { ...common, path, body: { ...terms, ...options, supersede, rank: this.want.rank } };
    }
    const { anyOrder } = this.want;
    const any = Boolean(anyOrder);
    const body = { locks: (anyOrder || locks).map((name) => ({ ...name, ...terms })), any, ...options };
    return { ...common, path: "/v1/multilock/acquire", body };
  }

  /** @private */
  sendInTurn() {
    if (this.plan.requestWaitMs > 0 || this.endTurn) {
      this.sendRequest();
    } else {
      this.endTurn = this.crowd.takeTurn(lineOfTry(this.want), () => this.sendRequest());
    }
  }

  /**
   * @private
   * @param {boolean} wasServed
   */
  leaveTurn(wasServed) {
    this.endTurn?.(wasServed);
    this.endTurn = null;
  }

  /** @private */
  sendWithSpare() {
    this.spare = this.crowd.spares.enter("", () => this.open.length === 1 && this.sendRequest());
  }

  /**
   * Sends the request, and plans the next. A second one goes to a node that has none of the open ones.
   * @private
   */
  sendRequest() {
    if (!this.log.mayBeDone && !this.refusal && this.open.length === 0) {
      this.confirmedAt = now(); // no earlier request can have been superseded
    }
    if (this.want.supersede && now() > this.confirmedAt + MAX_UNCONFIRMED_MS) {
      // If the key is superseded and forgotten, one more request would cancel its successor.
      const why = `it may have been superseded: no node has confirmed the wait for ${MAX_UNCONFIRMED_MS} ms`;
      this.giveUp(new LockdError(`${this.action}: ${why}${this.log.explain()}`, { code: "outcome_unknown" }));
      return;
    }
    const mayHaveTwo = this.hasSpare || this.plan.requestWaitMs === 0;
    const newest = this.open[this.open.length - 1];
    // The newest counts twice, so that two nodes take turns, and each always has a request.
    const busy = mayHaveTwo ? [...this.open, ...this.doubted, ...(newest && this.plan.isLong ? [newest] : [])] : [];
    const chosen = this.nodes.choose(busy.map(({ node }) => node));
    const sent = { node: chosen, sentAt: now(), connection: new Cancellation() };
    const staysAtNode = sent.sentAt >= this.handoverAt && this.failedAt > newest.sentAt;
    if (staysAtNode) { // the other nodes have failed, and the place in the queue is about to be lost
      sent.node = newest.node;
    }
    const { transport } = this.environment;
    const lagMs = this.plan.requestWaitMs === 0 ? transport.pace.paced(HEDGE_DELAY_MS) - HEDGE_DELAY_MS : 0;
    const secondAt = this.open.length === 0 || staysAtNode ? this.plan.secondAt(sent.sentAt) + lagMs : Infinity;
    this.lastSentAt = sent.sentAt;
    this.sendAt(Math.min(this.plan.successorAt(sent.sentAt, this.hasSpare), mayHaveTwo ? secondAt : Infinity));
    if (!mayHaveTwo && !this.spare && !this.timers.spare && secondAt < Infinity) {
      this.setTimer("spare", secondAt, () => this.sendWithSpare());
    }
    if (this.plan.overshoots(sent.sentAt) && !this.timers.end) {
      this.setTimer("end", this.plan.end, () => this.refusal && this.timeOut());
    }
    if (this.plan.overshoots(sent.sentAt) && this.plan.requestWaitMs > 0 && !this.want.supersede) {
      const at = Math.max(this.plan.end, sent.sentAt + CALL_TIMEOUT_MS);
      const cut = () => this.giveUp(this.refusal ? this.refusal.toError(this.action) : CUT_SHORT);
      this.setTimer("cut", at, () => this.open.includes(sent) && cut());
    }
    this.open.push(sent);
    const timeoutMs = this.plan.requestWaitMs + transport.pace.paced(CALL_TIMEOUT_MS);
    transport.send(sent.node, this.request, timeoutMs, sent.connection)
      .then((outcome) => {
        if (!sent.connection.aborted) {
          this.open = this.open.filter((other) => other !== sent);
          this.doubted = this.doubted.filter((other) => other !== sent);
          if (outcome.failure?.isSilence && outcome.failure.wasSent) {
            this.leaveNode(sent.node);
          }
          if (this.open.length === 0) {
            clearRealTimeout(this.timers.request); // a second request is no longer due, and a retry plans its own time
            this.leaveTurn(isServed(outcome));
          }
          this.handleOutcome(outcome);
        }
      })
      .catch((error) => this.giveUp(error));
  }

  /**
   * Stops relying on the other requests at a node that has let one time out. They would pass for a place in the queue,
   * and draw their successors to that node for ever. The only address is an exception: it may be a balancer, behind
   * which they can be at a healthy node.
   *
   * A long wait leaves them open, because an interruption may have swallowed only one, and the others have the place.
   * @private
   * @param {import("./nodes").Node} silent
   */
  leaveNode(silent) {
    if (this.nodes.order.every((node) => node === silent)) {
      return;
    }
    const others = this.open.filter(({ node }) => node === silent);
    this.open = this.open.filter(({ node }) => node !== silent);
    if (this.plan.isLong) {
      this.doubted.push(...others);
    } else {
      others.forEach(({ connection }) => connection.abort());
    }
  }

  /**
   * @private
   * @param {number} time
   */
  sendAt(time) {
    const at = this.hasLastChance ? Math.min(time, this.lastChanceAt) : time;
    this.setTimer("request", at, () => this.sendInTurn());
  }

  /** @private */
  get hasLastChance() {
    return this.lastChanceAt > this.lastSentAt + MIN_PAUSE_MS;
  }

  /**
   * Plans a request shortly before the end of the last one that preceded a failure. Retries are sent off schedule, so
   * if one of them is swallowed, its successor would come after the place in the queue is lost.
   * @private
   * @param {number} sentAt of the failed request
   */
  planLastChance(sentAt) {
    const previous = this.open.filter((request) => request.sentAt < sentAt).pop();
    if (previous && !this.hasLastChance) {
      this.lastChanceAt = this.plan.lastChanceAt(previous.sentAt);
    }
  }

  /**
   * Replaces a timer.
   * @private
   * @param {string} name
   * @param {number} time Infinity for none
   * @param {() => void} callback
   */
  setTimer(name, time, callback) {
    clearRealTimeout(this.timers[name]);
    if (time - now() <= MAX_TIMER_MS) {
      this.timers[name] = setRealTimeout(callback, Math.max(Math.ceil(time - now()), 0));
    }
  }

  /**
   * @private
   * @param {Outcome} outcome
   */
  handleOutcome(outcome) {
    const { node, sentAt, failure } = outcome;
    if (failure) {
      this.handleFailure(failure, sentAt);
      return;
    }
    const grant = Grant.from(this.want, outcome);
    if (!grant) {
      this.handleFailure(new Failure(node, 200, { detail: "the response does not grant the requested locks" }), sentAt);
    } else if (grant.isTooLate(outcome.body)) {
      // A retry shows whether the grant still stands, and has a later deadline.
      this.handleFailure(new Failure(node, 0, { detail: "the grant arrived too late to be relied on" }), sentAt);
      if (!this.isOver && now() - sentAt >= MIN_PAUSE_MS) {
        // A pause would use up the rest of the lease. The request was slow enough to stand for one.
        this.sendAt(now());
      }
    } else {
      // These nodes have sat on an earlier request for a free lock.
      const overtaken = this.open.filter((other) => other.sentAt < sentAt && !outcome.body.waited_ms);
      overtaken.forEach((other) => this.nodes.noteFailure(other.node));
      this.nodes.prefer(node);
      this.stop();
      this.caller?.resolve(grant);
    }
  }

  /**
   * @private
   * @param {Failure} failure
   * @param {number} sentAt
   */
  handleFailure(failure, sentAt) {
    const isHeld = failure.code === "lock_held";
    if (isHeld && this.mayBeForgottenGrant(failure)) {
      this.giveUp(doubtRefusal(failure.toError(this.action)), true);
      return;
    }
    if (failure.mayBeDone) {
      this.keyKnownUntil = Math.min(this.keyKnownUntil, sentAt + MAX_UNCONFIRMED_MS);
    }
    if (isHeld) {
      this.refusal = failure;
      this.servedAt = now();
      this.log.latest.delete(failure.node);
      this.confirmedAt = Math.max(this.confirmedAt, Math.min(sentAt + this.plan.requestWaitMs, now()));
    } else if (failure.problem.forced) {
      this.giveUp(Object.assign(new LockLostError(`${this.action}: ${failure.detail}`), { forced: true }), true);
      return;
    } else if (failure.isEnded && this.want.supersede) {
      // Under a new key, the request would cancel the newer ones that wait by now.
      const reason = "the grant ended before it arrived, and newer requests may be waiting";
      this.giveUp(new LockLostError(`${this.action}: ${reason}`), true);
      return;
    } else if (failure.isEnded) {
      // The key stands for a grant that ended before its response arrived.
      this.request = this.buildRequest();
      [...this.open.splice(0), ...this.doubted.splice(0)].forEach(({ connection }) => connection.abort());
      this.leaveTurn(true);
    } else if (failure.isRetryable) {
      this.failedAt = now();
      this.planLastChance(sentAt);
      this.log.add(failure);
      this.warnOfOutage(failure, sentAt);
    } else {
      this.giveUp(failure.toError(this.action));
      return;
    }
    this.countClosedResponses(failure);
    const wrongCluster = this.log.wrongCluster(this.nodes.order);
    if (wrongCluster && this.open.length === 0) {
      this.giveUp(wrongCluster.toError(this.action));
    } else if (this.refusal && this.plan.isOver(sentAt, now())) {
      this.giveUp(this.refusal.toError(this.action), isHeld);
    } else if (this.closedResponses >= this.nodes.size && this.open.length === 0) {
      this.giveUp(failure.toError(this.action));
    } else {
      this.planRetry(failure, sentAt);
    }
  }

  /**
   * Reports whether a try was refused because of a holder that may be the call itself. If the response to a grant is
   * lost, and the host is then cut off for minutes, the cluster forgets the key. A job that took the refusal at its
   * word would run on no host, and say nothing.
   * @private
   * @param {Failure} refusal
   * @returns {boolean}
   */
  mayBeForgottenGrant({ problem: { holders = [] } }) {
    const { waitMs, owner } = this.want;
    return waitMs === 0 && now() >= this.keyKnownUntil && holders.some((holder) => holder.owner === owner);
  }

  /**
   * After a restore, a cluster grants nothing for a while. If that outlasts the wait, the call fails as soon as each
   * node has said so: one alone may be behind the others.
   * @private
   * @param {Failure} failure
   */
  countClosedResponses(failure) {
    if (failure.wasSent) {
      const isClosed = failure.code === "unavailable" && now() + failure.retryAfterMs > this.plan.end + NO_RESPONSE_MS;
      this.closedResponses = isClosed ? this.closedResponses + 1 : 0;
    }
  }

  /**
   * @private
   * @param {Failure} failure
   * @param {number} sentAt
   */
  planRetry(failure, sentAt) {
    const isHeld = failure.code === "lock_held";
    const hasWaited = now() - sentAt > CALL_TIMEOUT_MS; // long enough to have been in the queue
    const newest = this.open[this.open.length - 1];
    // The timer is set for the successor of the latest request, which is too late for the older ones.
    const leavesGap = this.plan.isLong && sentAt === this.lastSentAt;
    const isLastOpen = this.open.length === 1 && this.plan.isLast(now());
    if (((isHeld || hasWaited) && !leavesGap && this.hasEnoughRequests()) || (isHeld && isLastOpen)) {
      return; // the others keep the place in the queue
    }
    // A proxy may end each request after a while. The next one must follow immediately to keep the place.
    this.failuresInRow = hasWaited ? 1 : this.failuresInRow + 1;
    const retryAfterMs = this.closedResponses > 0 ? 0 : failure.retryAfterMs;
    const leftMs = newest ? newest.sentAt + this.plan.requestWaitMs - now() : 0;
    const handoverPauseMs = Math.max(leftMs * HANDOVER_PAUSE_SHARE, MIN_HANDOVER_PAUSE_MS);
    const handoverAt = Math.max(this.handoverAt, now() + handoverPauseMs);
    const retryAt = Math.min(now() + pauseAfter(this.failuresInRow, this.nodes.size, retryAfterMs), handoverAt);
    this.sendAt(isHeld ? Math.max(retryAt, this.plan.earliestRetryAt(this.lastSentAt, this.hasSpare)) : retryAt);
  }

  /**
   * Reports whether the call has one open request, or with a spare two. Two at the same node are not enough if there is
   * another node, because both may hang.
   * @private
   * @returns {boolean}
   */
  hasEnoughRequests() {
    const nodes = this.open.map(({ node }) => node);
    return (this.nodes.size > 1 ? new Set(nodes).size : nodes.length) >= (this.hasSpare ? 2 : 1);
  }

  /**
   * A request that has stayed open for a while is probably in the queue, unless its node has not even responded at the
   * end of the wait.
   * @private
   * @param {Failure} failure
   * @param {number} sentAt
   */
  warnOfOutage(failure, sentAt) {
    const oldestAt = Math.min(failure.wasSent ? sentAt : Infinity, ...this.open.map((request) => request.sentAt));
    const isUnanswered = failure.isSilence && failure.wasSent;
    if (now() - oldestAt > CALL_TIMEOUT_MS && !isUnanswered && this.plan.requestWaitMs > 0) {
      this.servedAt = now();
    }
    if (!isUnanswered || this.servedAt <= sentAt) {
      this.environment.outages.noteFailure(this.servedAt, this.action, this.log);
    }
  }

  /**
   * Rejects, and cleans up in the background if a request may still be granted.
   * @param {unknown} reason
   * @param {boolean} [isRefused] whether the cluster has just confirmed that the key has no grant
   */
  giveUp(reason, isRefused = false) {
    if (this.isOver) {
      return;
    }
    this.stop();
    // The client's next superseding call may have sent a copy of this one.
    const mayHaveCopy = this.want.supersede && this.refusal !== null && this.plan.requestWaitMs > 0;
    const hasOpenRequests = this.open.length + this.doubted.length > 0;
    if (hasOpenRequests || (this.log.mayBeDone && !isRefused) || (mayHaveCopy && isRefused)) {
      const withdrawal = withdraw(this.environment.transport, this.want, this.request);
      this.withdrawal = withdrawal;
      this.environment.addCleanup(withdrawal);
      if (this.want.holdMs > 0) {
        withdrawal.then((problem) => problem && this.environment.lateWithdrawals.add(this.want, this.request));
      }
    }
    this.caller?.reject(reason);
  }

  /** @private */
  stop() {
    Object.values(this.timers).forEach(clearRealTimeout);
    this.cancelTimeout?.();
    this.caller?.unlink();
    this.spare?.leave();
    this.leaveTurn(false);
    this.isOver = true;
    [...this.open, ...this.doubted].forEach(({ connection }) => connection.abort());
  }
}

/**
 * Tries have lines of their own, so that a release does not wait behind all of them.
 * @param {import("./grant").Want} want
 * @returns {string}
 */
function lineOfTry(want) {
  return `${want.locks[0].namespace}/acquire`;
}

/**
 * @param {LockdError} refusal which the call's own grant may have caused
 * @returns {LockdError}
 */
function doubtRefusal(refusal) {
  const doubt = "a response may have been lost, so the holder may be this call";
  return new LockdError(`${refusal.message}; ${doubt}`, { code: "outcome_unknown" });
}

module.exports = { Acquisition, CUT_SHORT, NO_RESPONSE_MS, doubtRefusal, lineOfTry };
