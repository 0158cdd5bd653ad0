"use strict";

const { narrowed } = require("./any");
const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockLostError } = require("./errors");
const { FailureLog } = require("./failure");
const { promiseOf } = require("./job-promise");
const { Claim } = require("./lending");
const { abortLostWork, newLock } = require("./lock");
const { fullName } = require("./options");

/** @typedef {import("./options").LockName} LockName */
/** @typedef {{waited_ms?: number, expires_in_ms?: number}} Validity */
/** @typedef {LockName & {token: number}} GrantedLock */

/**
 * What one call asks for.
 * @typedef {object} Want
 * @property {string} [heldLeases] see scope.js
 * @property {string[]} names as the caller wrote them
 * @property {LockName[]} locks
 * @property {LockName[]} [anyOrder] if any one of the locks will do: their order in all requests of the call
 * @property {import("../lockd").Mode} mode
 * @property {number} [limit]
 * @property {number} [permits]
 * @property {boolean} [slots]
 * @property {string[]} [pool]
 * @property {boolean} [supersede]
 * @property {number} [rank] only with supersede
 * @property {Record<string, string>} [metadata]
 * @property {string} owner
 * @property {number} ttlMs
 * @property {number} [stopMarginMs] how much earlier than usual the locks count as lost; only leaders have one
 * @property {number} holdMs
 * @property {number} waitMs
 * @property {boolean} [isJob]
 * @property {number} maxOutageMs how long a job waits for the cluster, otherwise 0; see maxOutageAtStart for its cap
 */

// A holder that dies while its lease has the hold as its TTL looks alive for the whole hold.
const MAX_SHORTEN_DELAY_MS = 10000;
const UNKNOWN_CAUSE = ": the process was paused, a node hangs, or the event loop was blocked without a worker thread";

/** The locks of one call, with their one-shot lease and their deadline. */
class Grant {
  /**
   * @param {Want} want
   * @param {string} lease the secret
   * @param {GrantedLock[]} locks in the order of the request
   */
  constructor(want, lease, locks) {
    this.want = want;
    this.lease = lease;
    this.locks = locks;
    /** @type {number[]} Of all locks, in their order. */
    this.slots = [];
    /** @type {string[]} */
    this.resources = [];
    /** When the work must be told to stop, because others may soon get the locks. */
    this.deadline = -Infinity;
    this.renewAt = 0;
    /** When the latest request was sent that has granted or renewed the locks. */
    this.renewedAt = -Infinity;
    /** Until when the locks stay closed to others, even after their release. A grant that is not used has no hold. */
    this.holdUntil = -Infinity;
    /** Whether the lease may have the hold or the promise as its TTL. */
    this.hasLongTTL = want.holdMs > want.ttlMs;
    this.promiseMs = promiseOf(want);
    /** When the TTL may next be changed; Infinity while that is under way. */
    this.shortenAt = this.nextShortening();
    /** @type {Cancellation | null} Of the last change of the TTL that the Renewer has begun by itself. */
    this.ttlChange = null;
    /** Whether the last keepalive response had an error for this lease. */
    this.isFailing = false;
    /** Since the last renewal. */
    this.failures = new FailureLog();
    /** @type {LockLostError | null} */
    this.lost = null;
    /** @type {import("./report").Report | null} For the release. */
    this.report = null;
    /** Whether there is nothing left to release. */
    this.isLeaseGone = false;
    /** @type {number | null} Set if a leader has lost it by its early deadline. See releaseAfterMargin. */
    this.marginEndsAt = null;
    /** Whether the callback has settled. */
    this.isFinished = false;
    this.work = new Cancellation();
    /** @type {AbortController | null} Of the callback's signal, which is made only if it is used. */
    this.controller = null;
    /** @type {import("./lending").Claims | null} Are made only if there are nested calls. */
    this.roots = null;
    /** @type {Set<import("./loan").Loan> | null} The running calls that use the grant as part of a loan. */
    this.loans = null;
    /** @type {Promise<void> | null} The release, once the last user has begun it. */
    this.releasing = null;
    /** @type {import("./heartbeat").Heartbeat | null} While the worker thread stands by. */
    this.heartbeat = null;
  }

  /**
   * Returns null unless the response grants exactly the wanted locks.
   * @param {Want} asked
   * @param {import("./transport").Outcome} outcome of an acquire
   * @returns {Grant | null}
   */
  static from(asked, { body, sentAt }) {
    const { lease, grants = [body] } = body; // the route for one lock has no list
    if (typeof lease !== "string" || !Array.isArray(grants)) {
      return null;
    }
    const want = asked.anyOrder ? narrowed(asked, grants) : asked;
    if (!want) {
      return null;
    }
    const granted = want.locks.map(({ namespace, lock }) => {
      return grants.find((entry) => entry && entry.namespace === namespace && entry.lock === lock) || {};
    });
    const locks = granted.map(({ namespace, lock, token }) => ({ namespace, lock, token }));
    if (!locks.every(({ token }) => Number.isSafeInteger(token))) {
      return null;
    }
    const grant = new Grant(want, lease, locks);
    grant.slots = granted.flatMap((entry) => entry.slots || []);
    grant.resources = want.anyOrder ? [locks[0].lock] : granted.flatMap((entry) => entry.resources || []);
    grant.extend(sentAt, body);
    if (grant.deadline - now() < (want.ttlMs * 2) / 3) {
      grant.renewAt = now(); // the first keepalive is overdue
    }
    return grant;
  }

  /**
   * Reports whether a new grant has passed its deadline, or has no time for a keepalive while a retry would get more.
   * @param {Validity} validity
   * @returns {boolean}
   */
  isTooLate(validity) {
    const leftMs = this.deadline - now();
    const { ttlMs } = this.want;
    return leftMs <= 0 || (leftMs < ttlMs / 6 && Number(validity.expires_in_ms) > ttlMs / 2);
  }

  /** @returns {number} the next value of shortenAt */
  nextShortening() {
    return now() + Math.min(this.want.ttlMs / 3, MAX_SHORTEN_DELAY_MS);
  }

  /**
   * Applies a grant or a renewal. An earlier promise holds in any case.
   * @param {number} sentAt
   * @param {Validity} validity
   */
  extend(sentAt, validity) {
    const { ttlMs, stopMarginMs = 0 } = this.want;
    const promisedMs = (Number(validity.waited_ms) || 0) + (Number(validity.expires_in_ms) || 0);
    this.deadline = Math.max(this.deadline, sentAt + promisedMs * 0.98 - 100 - stopMarginMs);
    this.renewedAt = Math.max(this.renewedAt, sentAt);
    // A third of the TTL after the lease was renewed, or soon if the response was late or promised little.
    this.renewAt = Math.max(sentAt + Math.min(promisedMs, ttlMs) - (ttlMs * 2) / 3, now() + ttlMs / 10);
    this.heartbeat?.publish();
  }

  /**
   * Reports whether the locks are still held. If their deadline has passed, it loses them.
   * @param {number} time
   * @returns {boolean}
   */
  check(time) {
    if (this.lost || !this.isInUse) {
      return false;
    }
    if (time >= Math.min(this.renewAt, this.deadline)) { // the worker acts only after that
      this.heartbeat?.collect();
    }
    if (!this.lost && time >= this.deadline) {
      const isEarly = Boolean(this.want.stopMarginMs);
      this.lose(`it was not renewed in time${this.failures.explain() || UNKNOWN_CAUSE}`, !isEarly, isEarly);
    }
    return !this.lost;
  }

  /**
   * @param {string} reason
   * @param {boolean} isLeaseGone
   * @param {boolean} [isEarly] whether a leader's margin begins now
   */
  lose(reason, isLeaseGone, isEarly = false) {
    if (isEarly && !this.lost) {
      this.marginEndsAt = now() + (this.want.stopMarginMs ?? 0);
    }
    this.lost = this.lost || new LockLostError(`lost ${this.want.names.join(", ")}: ${reason}`);
    this.isLeaseGone = isLeaseGone;
    this.reportLoss();
  }

  /**
   * Stops all work under a lost grant. All users are marked first, so that no listener of one sees another as held. The
   * renewer calls this again, because a check can run anywhere, also where the stack is about to overflow.
   */
  reportLoss() {
    if (!this.lost) {
      return;
    }
    const holders = [this, ...this.loans || []];
    for (const holder of holders) {
      holder.lost = holder.lost || this.lost;
    }
    holders.forEach(abortLostWork);
    this.heartbeat?.stop();
  }

  /** Records that the callback has settled, and stops any work that it has left behind, except for borrowers. */
  finish() {
    this.check(now());
    this.isFinished = true;
    this.roots?.forEach((root) => root.end());
    this.work.abort();
  }

  /**
   * @param {object} [methods] to add
   * @returns {import("../lockd").Lock}
   */
  toLock(methods) {
    const { locks, slots, resources } = this;
    return newLock(this, { tokens: locks.map(({ token }) => token), slots, resources }, methods);
  }

  /** @returns {Grant[]} all that the call uses, as in a Loan */
  get grants() {
    return [this];
  }

  /** What nested calls can borrow. */
  get claims() {
    this.roots = this.roots || new Map(this.locks.map((lock) => {
      const root = new Claim(this, fullName(lock), lock.token, null);
      root.hasEnded = this.isFinished;
      return [root.name, root];
    }));
    return this.roots;
  }

  /** @param {import("./loan").Loan} loan */
  addLoan(loan) {
    this.loans = (this.loans || new Set()).add(loan);
  }

  /** @param {import("./loan").Loan} loan */
  removeLoan(loan) {
    this.loans?.delete(loan);
  }

  /** Whether the callback or a borrower still runs. Afterwards, the deadline no longer matters. */
  get isInUse() {
    return !this.isFinished || Boolean(this.loans?.size);
  }
}

module.exports = { Grant };
