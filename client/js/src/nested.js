"use strict";

// Calls inside a lock. scope.js and lending.js have the rules, and this file carries them out.

const { now } = require("./clock");
const { LockdError, LockHeldError, LockLostError } = require("./errors");
const { FIRST_PAUSE_MS } = require("./lending");
const { Loan } = require("./loan");
const { fullName } = require("./options");
const { tryInTurn } = require("./queue");
const { sleep } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./grant").Grant} Grant */
/** @typedef {import("./grant").Want} Want */
/** @typedef {import("./lending").Claim} Claim */
/** @typedef {import("./scope").Scope} Scope */

const SELF_WAIT = "an enclosing call holds it, so this call may wait for itself; " +
  "pass the lock to your helpers instead of acquiring it again";

/**
 * Reports whether a call asks for nothing that an enclosing grant cannot give it.
 * @param {Want} want
 * @returns {boolean}
 */
function mayBorrow({ mode, anyOrder, holdMs, supersede }) {
  return mode === "shared" && !anyOrder && holdMs === 0 && !supersede;
}

/**
 * Fails a call whose lender was lost while the call waited. With a new token, its stale work would pass the fence.
 * @param {Claim[]} lenders
 */
function throwIfLost(lenders) {
  for (const { name, grant } of lenders) {
    grant.check(now());
    if (grant.lost) {
      throw new LockLostError(`the enclosing lock ${name} was lost: ${grant.lost.message}`, grant.lost);
    }
  }
}

/** One call that has enclosing locks, until it has its own. */
class NestedCall {
  /**
   * @param {import("./session").Session} session
   * @param {Want} want
   * @param {Scope} scope
   * @param {Signal} signal of this call alone; it rejects the wait with its reason
   */
  constructor(session, want, scope, signal) {
    this.session = session;
    this.want = want;
    this.scope = scope;
    this.signal = signal;
    this.end = now() + want.waitMs;
  }

  /**
   * Borrows only after the cluster has refused the call. Lenders can end at any time, so each step looks for them anew.
   * @returns {Promise<Grant | Loan>}
   */
  async run() {
    const names = [...new Set(this.want.locks.map(fullName))];
    let refusal;
    for (let refusedAt = 0; ;) {
      this.signal.throwIfAborted();
      const lenders = this.scope.findLenders(names);
      if (lenders.length === 0) {
        return this.acquire(this.want);
      }
      if (!refusal) {
        try {
          return await tryInTurn(this.session.environment, this.want, this.end, this.signal);
        } catch (error) {
          if (!(error instanceof LockHeldError)) {
            throw error;
          }
          [refusal, refusedAt] = [error, now()];
        }
      } else if (lenders.every(({ pauseMs }) => now() >= refusedAt + pauseMs)) {
        const loan = await this.borrow(lenders);
        if (loan) {
          return loan;
        }
      } else if (now() >= this.end) {
        throw refusal;
      } else {
        await sleep(FIRST_PAUSE_MS, this.signal);
      }
    }
  }

  /**
   * @private
   * @param {Want} want
   * @returns {Promise<Grant>}
   */
  acquire(want) {
    const current = { ...want, waitMs: Math.max(this.end - now(), 0), heldLeases: this.scope.heldLeases };
    return this.session.acquireAtCluster(current, this.scope, this.signal);
  }

  /**
   * Acquires the names that have no lender, and then borrows the others. A call that borrowed first could keep a
   * lender's grant for ever, while it waits behind a writer that needs that grant too.
   * @private
   * @param {Claim[]} lenders
   * @returns {Promise<Loan | null>} null if a lender has ended
   */
  async borrow(lenders) {
    const { names, locks } = this.want;
    const lent = new Set(lenders.map((lender) => lender.name));
    const isRest = (/** @type {unknown} */ _, /** @type {number} */ i) => !lent.has(fullName(locks[i]));
    const rest = { ...this.want, names: names.filter(isRest), locks: locks.filter(isRest) };
    let own;
    try {
      own = rest.locks.length > 0 ? await this.acquire(rest) : null;
    } catch (error) {
      if (error instanceof LockHeldError) {
        throwIfLost(lenders);
      }
      throw error;
    }
    if (own && !lenders.every((lender) => lender.canLend && lender.grant.check(now()))) {
      await this.session.finish(own, this.signal);
      throwIfLost(lenders);
      return null;
    }
    const loan = new Loan(this.want, lenders.map((lender) => lender.lend()));
    if (own) {
      loan.addOwn(own);
    }
    return loan;
  }
}

/**
 * Warns if a call is about to wait at the cluster for a name that an enclosing call holds. It is no error, because a
 * task that the enclosing call does not await may rightly queue.
 * @param {Want} want
 * @param {Scope} scope
 * @param {(warning: LockdError) => void} warn
 */
function warnOfSelfWait(want, scope, warn) {
  if (scope.isEmpty || want.waitMs === 0 || want.anyOrder) {
    return;
  }
  const time = now();
  const blocking = scope.openBlocks.filter(({ holder }) => {
    const areBothPermits = want.mode === "permit" && holder.want.mode === "permit";
    return !areBothPermits && holder.check(time);
  });
  for (const name of want.locks.map(fullName)) {
    const block = blocking.find(({ holder }) => holder.claims.has(name));
    if (block && !block.warnedNames?.has(name)) {
      block.warnedNames = (block.warnedNames || new Set()).add(name);
      warn(new LockdError(`lock ${name}: ${SELF_WAIT}`));
    }
  }
}

module.exports = { NestedCall, mayBorrow, warnOfSelfWait };
