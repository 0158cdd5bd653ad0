"use strict";

// Calls inside the callback of a lock. lending.js has the rules, and this file carries them out.

const { now } = require("./clock");
const { LockdError, LockHeldError } = require("./errors");
const { Turn, decide } = require("./lending");
const { Loan } = require("./loan");
const { fullName } = require("./options");
const { tryInTurn } = require("./queue");
const { heldLeases } = require("./scope");
const { withTimeout } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./grant").Grant} Grant */
/** @typedef {import("./grant").Want} Want */
/** @typedef {import("./lending").Claim} Claim */
/** @typedef {import("./scope").Scope} Scope */

/**
 * Reports whether a call asks for nothing that an enclosing grant cannot give it.
 * @param {Want} want
 * @returns {boolean}
 */
function mayBorrow({ mode, anyOrder, holdMs, supersede }) {
  return mode !== "permit" && !anyOrder && holdMs === 0 && !supersede;
}

/** One call that has enclosing locks, until it has its own. */
class NestedCall {
  /**
   * @param {import("./session").Session} session
   * @param {Want} want
   * @param {Scope[]} scopes the outermost first
   * @param {Signal} signal of this call alone; it rejects the wait with its reason
   */
  constructor(session, want, scopes, signal) {
    this.session = session;
    this.want = want;
    this.scopes = scopes;
    this.signal = signal;
    this.end = now() + want.waitMs;
    this.action = `lock ${want.names.join(", ")}`;
  }

  /**
   * Decides again after each wait, because the lenders may have ended meanwhile. A free turn is taken before this
   * returns, so a call borrows even if the enclosing callback does not await it.
   * @param {boolean} isReentrant
   * @returns {Promise<Grant | Loan>}
   */
  async run(isReentrant) {
    const names = new Set(this.want.locks.map(fullName));
    for (let hasTried = false; ; hasTried = true) {
      this.signal.throwIfAborted();
      const enclosing = this.enclosingClaims();
      const { action, lenders } = decide(names, this.want.mode, isReentrant, enclosing);
      if (action === "acquire") {
        return this.acquire(this.want, this.signal);
      }
      if (action === "upgrade" || action === "overlap") {
        throw this.misuse(action, lenders);
      }
      const result = await (action === "try" && !hasTried ? this.tryWhole() : this.borrow(lenders, enclosing[0]));
      if (result) {
        return result;
      }
    }
  }

  /**
   * @private
   * @returns {import("./lending").Claims[]} the innermost first; those of other clients are empty
   */
  enclosingClaims() {
    const time = now();
    return this.scopes.filter((scope) => scope.isOpen).reverse().map(({ session, holder }) => {
      holder.check(time); // a lock that is past its deadline stops lending
      return session === this.session ? holder.claims : new Map();
    });
  }

  /** @private */
  get leftMs() {
    return Math.max(this.end - now(), 0);
  }

  /**
   * @private
   * @param {Want} want
   * @param {Signal} signal
   * @returns {Promise<Grant>}
   */
  acquire(want, signal) {
    const current = { ...want, waitMs: this.leftMs, heldLeases: heldLeases(this.scopes) };
    return this.session.acquireAtCluster(current, this.scopes, signal);
  }

  /**
   * @private
   * @returns {Promise<Grant | null>} null if it is refused as held
   */
  async tryWhole() {
    try {
      return await tryInTurn(this.session.environment, this.want, this.end, this.signal);
    } catch (error) {
      if (error instanceof LockHeldError && !this.signal.aborted) {
        return null;
      }
      throw error;
    }
  }

  /**
   * @private
   * @param {Claim[]} lenders
   * @param {import("./lending").Claims} innermost
   * @returns {Promise<Loan | null>} null if a lender has stopped lending
   */
  async borrow(lenders, innermost) {
    const lent = new Set(lenders.map((lender) => lender.name));
    if (this.want.locks.some((lock) => !lent.has(fullName(lock)))) {
      return this.borrowWithRest(lenders, lent);
    }
    const loan = await withTimeout(this.leftMs, this.signal, (bounded) => this.awaitTurn(lenders, innermost, bounded));
    // A loan needs no I/O, so a loop of borrowers would otherwise keep the event loop from renewing the lock.
    await new Promise((resolve) => setImmediate(resolve));
    return loan;
  }

  /**
   * @private
   * @param {Claim[]} lenders
   * @param {import("./lending").Claims} innermost
   * @param {Signal} bounded aborts at the end of the wait, or with the call
   * @returns {Promise<Loan | null>}
   */
  awaitTurn(lenders, innermost, bounded) {
    return new Promise((resolve, reject) => {
      const refuse = () => {
        turn.cancel();
        const refusal = new LockHeldError(`${this.action}: lent to another call inside the enclosing one`);
        reject(this.signal.aborted ? this.signal.reason : refusal);
      };
      let isWaiting = true;
      const turn = new Turn(lenders, this.want.mode, innermost, (claims) => {
        isWaiting = false;
        resolve(claims && new Loan(this.want, claims)); // from this moment, the lenders' grants are not released
      });
      if (isWaiting && this.want.waitMs === 0) {
        refuse();
      } else {
        bounded.addEventListener("abort", () => isWaiting && refuse());
      }
    });
  }

  /**
   * Acquires the names that have no lender, and then borrows the others. A call that borrowed first could keep a
   * lender's grant for ever, while it waits behind a writer that needs that grant too.
   * @private
   * @param {Claim[]} lenders all shared, so that there is no turn to wait for
   * @param {Set<string>} lent their names
   * @returns {Promise<Loan | null>} null if a lender has stopped lending
   */
  async borrowWithRest(lenders, lent) {
    const { names, locks, mode } = this.want;
    const isRest = (/** @type {unknown} */ _, /** @type {number} */ i) => !lent.has(fullName(locks[i]));
    const rest = { ...this.want, names: names.filter(isRest), locks: locks.filter(isRest) };
    const own = await this.acquire(rest, this.signal);
    lenders.forEach((lender) => lender.lending.grant.check(now()));
    if (!lenders.every((lender) => lender.canLend)) {
      await this.session.finish(own, this.signal);
      return null;
    }
    const loan = new Loan(this.want, lenders.map((lender) => lender.addChild(mode)));
    loan.addOwn(own);
    return loan;
  }

  /**
   * @private
   * @param {"upgrade" | "overlap"} kind
   * @param {Claim[]} lenders
   * @returns {LockdError}
   */
  misuse(kind, lenders) {
    const names = lenders.map((lender) => lender.name).join(", ");
    const problem = kind === "upgrade"
      ? `an enclosing call holds ${names} shared, and a nested call cannot upgrade it: take it exclusively there`
      : `an enclosing call holds only ${names}, and a nested call cannot borrow an exclusive lock together with ` +
        "further names: acquire all of them in the enclosing call";
    return new LockdError(`${this.action}: ${problem}`);
  }
}

/**
 * Warns if a call is about to wait at the cluster for a name that an enclosing call holds. It is no error, because a
 * task that the enclosing call does not await may rightly queue.
 * @param {Want} want
 * @param {Scope[]} scopes the outermost first
 * @param {(warning: LockdError) => void} warn
 */
function warnOfSelfWait(want, scopes, warn) {
  if (scopes.length === 0 || want.waitMs === 0 || want.anyOrder) {
    return;
  }
  const time = now();
  const blocking = scopes.filter(({ isOpen, holder }) => {
    const areBothPermits = want.mode === "permit" && holder.want.mode === "permit";
    return isOpen && !areBothPermits && holder.check(time);
  }).reverse();
  for (const name of want.locks.map(fullName)) {
    const scope = blocking.find(({ holder }) => holder.claims.has(name));
    if (scope && !scope.warnedNames?.has(name)) {
      scope.warnedNames = (scope.warnedNames || new Set()).add(name);
      const advice = "see the option reentrant";
      warn(new LockdError(`lock ${name}: an enclosing call holds it, so this call may wait for itself; ${advice}`));
    }
  }
}

module.exports = { NestedCall, mayBorrow, warnOfSelfWait };
