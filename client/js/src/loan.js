"use strict";

const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { newLock } = require("./lock");
const { fullName } = require("./options");
const { LOSS_REPORT } = require("./report");

/** @typedef {import("./grant").Grant} Grant */
/** @typedef {import("./lending").Claim} Claim */

/** The locks of a call that has borrowed some or all of them. It stands in for the call's Grant. */
class Loan {
  /**
   * @param {import("./grant").Want} want
   * @param {Claim[]} borrowed
   */
  constructor(want, borrowed) {
    this.want = want;
    this.borrowed = borrowed;
    /** @type {import("./lending").Claims} Also those of `own`. */
    this.claims = new Map(borrowed.map((claim) => [claim.name, claim]));
    /** All that the call uses. */
    this.grants = [...new Set(borrowed.map((claim) => claim.grant))];
    /** @type {Grant | null} For the names that are not borrowed. */
    this.own = null;
    /** @type {import("./errors").LockLostError | null} */
    this.lost = null;
    /** @type {import("./report").Report | null} For the release of `own`. */
    this.report = null;
    this.isFinished = false;
    this.work = new Cancellation();
    /** @type {AbortController | null} */
    this.controller = null;
    this.grants.forEach((grant) => grant.addLoan(this));
  }

  /** @param {Grant} own */
  addOwn(own) {
    this.own = own;
    this.grants.push(own);
    own.addLoan(this);
    own.claims.forEach((claim, name) => this.claims.set(name, claim));
  }

  /**
   * Like Grant.check.
   * @param {number} time
   * @returns {boolean}
   */
  check(time) {
    if (!this.isFinished) {
      this.grants.forEach((grant) => grant.check(time));
      this.lost = this.lost || this.grants.find((grant) => grant.lost)?.lost || null;
    }
    return !this.isFinished && !this.lost;
  }

  /** Gives the names back, and stops any work that the callback has left behind. */
  finish() {
    this.check(now());
    this.isFinished = true;
    if (this.own) {
      this.own.report = this.lost && this.report?.exit_status === 0 ? LOSS_REPORT : this.report;
      this.own.finish();
    }
    this.work.abort();
    this.borrowed.forEach((claim) => claim.end());
    this.grants.forEach((grant) => grant.removeLoan(this));
  }

  /**
   * @param {object} [methods] to add
   * @returns {import("../lockd").Lock}
   */
  toLock(methods) {
    const tokens = this.want.locks.map((lock) => /** @type {Claim} */ (this.claims.get(fullName(lock))).token);
    return newLock(this, { tokens, slots: [], resources: [] }, methods);
  }
}

module.exports = { Loan };
