"use strict";

// Calls inside a lock. scope.js and lending.js have the rules, and this file carries them out.

const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockdError, LockHeldError } = require("./errors");
const { Turn } = require("./lending");
const { Loan } = require("./loan");
const { fullName } = require("./options");
const { tryInTurn } = require("./queue");
const { nextTurn } = require("./real-time");
const { link, settledOrAborted, sleep, withTimeout } = require("./signals");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./grant").Grant} Grant */
/** @typedef {import("./grant").Want} Want */
/** @typedef {import("./lending").Claim} Claim */
/** @typedef {import("./scope").Scope} Scope */

const PASS_THE_LOCK = "pass the lock to your helpers instead of acquiring it again";
const DEPRECATION = "borrowing an exclusive lock through the asynchronous context, as the option reentrant does, is " +
  "deprecated, because unrelated work can inherit that context and then runs inside the lock beside its holder; " +
  PASS_THE_LOCK;

/**
 * Reports whether a call asks for nothing that an enclosing grant cannot give it.
 * @param {Want} want
 * @returns {boolean}
 */
function mayBorrow({ mode, anyOrder, holdMs, supersede }) {
  return mode !== "permit" && !anyOrder && holdMs === 0 && !supersede;
}

/**
 * Reports whether a grant of its own could spare a call the pause. Readers need none while no writer waits.
 * @param {Claim[]} lenders
 * @returns {boolean}
 */
function canAvoidPause(lenders) {
  return lenders.every(({ grant }) => grant.want.mode === "shared") && lenders.some(({ pauseMs }) => pauseMs > 0);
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
    this.action = `lock ${want.names.join(", ")}`;
    /** @type {Claim[]} The lenders that the call has given time to end. */
    this.pausedFor = [];
  }

  /**
   * Rejects with the loss of a lock that the call has asked to borrow. A new grant would have a new token, with which
   * the work that was begun under the lost lock would pass the fence.
   * @returns {Promise<Grant | Loan>}
   */
  async run() {
    const holder = await this.obtain().catch((error) => {
      throw (error instanceof LockHeldError && this.scope.loss) || error;
    });
    const own = holder instanceof Loan ? holder.own : holder;
    if (own) {
      await this.settleReplacedGrants(own);
    }
    const { loss } = this.scope;
    if (loss) {
      await this.session.finish(holder, this.signal);
      throw loss;
    }
    return holder;
  }

  /**
   * Finds out whether the grants that the call has asked for were lost. A block can end without knowing that, because
   * its release waits for a borrower, or is on its way. The wait ends with the call's signal, which hold checks too.
   * @private
   * @param {Grant} own
   */
  async settleReplacedGrants(own) {
    const replaced = this.scope.grantsReplacedBy(own);
    for (const grant of replaced) {
      const excludesOwn = grant.want.mode === "exclusive" || own.want.mode === "exclusive";
      if (excludesOwn && !grant.releasing && !grant.lost) {
        grant.lose("another call has been granted it", false);
      }
    }
    const releases = replaced.flatMap((grant) => (!grant.isReleased && grant.releasing) || []);
    if (releases.length > 0) {
      this.session.renewerFor(own.want.ttlMs).add(own); // a release can outlast the new grant's TTL
      await settledOrAborted(Promise.all(releases), this.signal);
    }
  }

  /**
   * Decides again after each wait, because the lenders may have ended meanwhile. A free turn is taken before this
   * returns, so a call borrows even if the enclosing callback does not await it.
   * @private
   * @returns {Promise<Grant | Loan>}
   */
  async obtain() {
    const names = [...new Set(this.want.locks.map(fullName))];
    for (let hasTried = false; ;) {
      this.signal.throwIfAborted();
      const { action, lenders } = this.scope.decide(names, this.want.mode);
      const { loss } = this.scope;
      if (loss) {
        throw loss;
      }
      if (action === "acquire") {
        return this.acquire(this.want, this.signal);
      }
      if (action === "upgrade" || action === "overlap") {
        throw this.misuse(action, lenders);
      }
      /** @type {boolean} */
      const tries = !hasTried && (action === "try" || canAvoidPause(lenders));
      const result = await (tries ? this.tryWhole() : this.borrow(lenders));
      if (result) {
        return result;
      }
      hasTried = hasTried || tries;
    }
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
    const current = { ...want, waitMs: this.leftMs, heldLeases: this.scope.heldLeases };
    return this.session.acquireAtCluster(current, this.scope, signal);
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
   * @returns {Promise<Loan | null>} null if the call must decide again
   */
  async borrow(lenders) {
    const pauseMs = Math.max(...lenders.map((lender) => this.pausedFor.includes(lender) ? 0 : lender.pauseMs));
    if (pauseMs > 0) {
      await this.pause(lenders, pauseMs);
      return null;
    }
    const lent = new Set(lenders.map((lender) => lender.name));
    if (this.want.locks.some((lock) => !lent.has(fullName(lock)))) {
      return this.borrowWithRest(lenders, lent);
    }
    if (this.want.waitMs > 0) {
      this.warnOfOwnTurn(lenders);
    }
    const loan = await withTimeout(this.leftMs, this.signal, (bounded) => this.awaitTurn(lenders, bounded));
    if (loan) {
      this.warnOfDeprecation(lenders);
    }
    // A loan needs no I/O, so a loop of borrowers would otherwise keep the event loop from renewing the lock.
    await nextTurn();
    return loan;
  }

  /**
   * Gives the lenders time to end; lending.js says why. It returns early if one ends or is lost.
   * @private
   * @param {Claim[]} lenders
   * @param {number} pauseMs
   */
  async pause(lenders, pauseMs) {
    const { leftMs } = this;
    const isCutShort = leftMs > 0 && await this.watch(lenders, (wait) => wait.abort(), async (signal) => {
      await sleep(Math.min(pauseMs, leftMs), signal);
      return signal.aborted;
    });
    if (isCutShort) {
      return;
    }
    if (leftMs < pauseMs) {
      throw this.refusal("held by an enclosing call that has outlived its lender");
    }
    this.pausedFor.push(...lenders);
  }

  /**
   * @private
   * @param {Claim[]} lenders
   * @param {Signal} bounded aborts at the end of the wait, or with the call
   * @returns {Promise<Loan | null>}
   */
  awaitTurn(lenders, bounded) {
    return new Promise((resolve, reject) => {
      const refuse = () => {
        turn.cancel();
        reject(this.refusal("lent to another call inside the enclosing one"));
      };
      let isWaiting = true;
      const turn = new Turn(lenders, this.want.mode, this.scope.innermostClaims, (claims) => {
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
    const stopIfLost = (/** @type {Cancellation} */ wait) => this.scope.loss && wait.abort(this.scope.loss);
    const own = await this.watch(lenders, stopIfLost, (signal) => this.acquire(rest, signal));
    lenders.forEach((lender) => lender.grant.check(now()));
    if (!lenders.every((lender) => lender.canLend)) {
      await this.session.finish(own, this.signal);
      return null;
    }
    const loan = new Loan(this.want, lenders.map((lender) => lender.addChild(mode)));
    loan.addOwn(own);
    this.warnOfDeprecation(lenders);
    return loan;
  }

  /**
   * Runs a wait with a signal that aborts with the call's, or when `onChange` aborts it.
   * @private
   * @template T
   * @param {Claim[]} lenders
   * @param {(wait: Cancellation) => void} onChange is called when the block of a lender ends or is lost
   * @param {(signal: Signal) => Promise<T>} work
   * @returns {Promise<T>}
   */
  async watch(lenders, onChange, work) {
    const wait = new Cancellation();
    const unlink = link(this.signal, wait);
    const watcher = () => onChange(wait);
    lenders.forEach((lender) => lender.watchers.add(watcher));
    try {
      return await work(wait);
    } finally {
      lenders.forEach((lender) => lender.watchers.delete(watcher));
      unlink();
    }
  }

  /**
   * Warns if the call waits for a turn that an inherited block has. Nothing shows whether that block awaits the call.
   * @private
   * @param {Claim[]} lenders
   */
  warnOfOwnTurn(lenders) {
    for (const lender of lenders) {
      const block = this.scope.blockWithTurnOf(lender);
      if (block && !block.hasWarnedOfTurn) {
        block.hasWarnedOfTurn = true;
        const problem = "an enclosing call has borrowed it from the same lock, so this call may wait for itself";
        this.session.warn(new LockdError(`lock ${lender.name}: ${problem}; ${PASS_THE_LOCK}`));
      }
    }
  }

  /**
   * Warns once for each client if an exclusive grant was lent to a call that has not named its lender.
   * @private
   * @param {Claim[]} lenders
   */
  warnOfDeprecation(lenders) {
    const unnamed = lenders.find((lender) => lender.grant.want.mode === "exclusive" && !this.scope.isNamed(lender));
    if (unnamed && !this.session.hasWarnedOfDeprecation) {
      this.session.hasWarnedOfDeprecation = true;
      this.session.warn(new LockdError(`lock ${unnamed.name}: ${DEPRECATION}`));
    }
  }

  /**
   * @private
   * @param {string} why the call could not borrow
   * @returns {unknown} the error of a call whose wait has ended
   */
  refusal(why) {
    return this.signal.aborted ? this.signal.reason : new LockHeldError(`${this.action}: ${why}`);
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
      const advice = adviceOnSelfWait(want, block.session === scope.session);
      warn(new LockdError(`lock ${name}: an enclosing call holds it, so this call may wait for itself; ${advice}`));
    }
  }
}

/**
 * @param {Want} want
 * @param {boolean} isSameClient as that of the enclosing call
 * @returns {string}
 */
function adviceOnSelfWait(want, isSameClient) {
  if (!isSameClient) {
    return `that lock belongs to another client, and only the same client lends; ${PASS_THE_LOCK}`;
  }
  return mayBorrow(want) ? PASS_THE_LOCK : `a call of this kind never borrows; ${PASS_THE_LOCK}`;
}

module.exports = { NestedCall, mayBorrow, warnOfSelfWait };
