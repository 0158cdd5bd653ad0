"use strict";

const { now } = require("./clock");

/** @typedef {import("./errors").LockLostError} LockLostError */
/** @typedef {import("./lending").Claim} Claim */
/** @typedef {import("../lockd").Lock} Lock */

/** @type {WeakMap<object, Block>} By lock. */
const blocks = new WeakMap();

/** One call's use of its locks, as nested calls see it. It is open until its callback settles, or until release(). */
class Block {
  /**
   * @param {import("./session").Session} session
   * @param {import("./lock").Holder} holder
   * @param {Block | null} outer the block that the call has named with the option inside
   */
  constructor(session, holder, outer) {
    this.session = session;
    this.holder = holder;
    this.outer = outer;
    this.hasNamedLender = outer !== null;
    this.isOpen = true;
    /** @type {{loss: LockLostError | null} | null} Is known after the release, which can reveal a loss. */
    this.outcome = null;
    /** @type {Set<string> | null} See warnOfSelfWait. */
    this.warnedNames = null;
    this.hasWarnedOfTurn = false;
  }

  /**
   * @param {object} [methods] to add
   * @returns {Lock}
   */
  toLock(methods) {
    const lock = this.holder.toLock(methods);
    blocks.set(lock, this);
    return lock;
  }

  end() {
    this.isOpen = false;
  }

  /**
   * Returns the loss that the call reports, or else that of the claim's grant. A block can end normally while its grant
   * is still lent, and already lost.
   * @param {Claim} claim of this block
   * @returns {LockLostError | null}
   */
  lossOf({ grant }) {
    const time = now();
    this.holder.check(time);
    grant.check(time);
    return this.outcome?.loss || this.holder.lost || grant.lost;
  }

  /**
   * Reports whether a claim may serve calls that have only inherited this block, and have not asked for that. Unrelated
   * readers would otherwise get into an exclusive lock that the option inside is meant to protect.
   * @param {Claim} claim of this block
   * @returns {boolean}
   */
  lendsToContext(claim) {
    return !this.hasNamedLender || claim.mode === claim.grant.want.mode;
  }

  /**
   * @param {import("./session").Session} session of the call that would borrow
   * @param {string} name
   * @returns {Claim | undefined} nothing for another client or a permit, which never lend
   */
  claimFor(session, name) {
    return session === this.session && this.holder.want.mode !== "permit" ? this.holder.claims.get(name) : undefined;
  }

  /**
   * Returns this block and those around it, the innermost first. It unlinks those that no longer matter, or a loop that
   * passes each lock to its next round would keep them all.
   * @returns {Block[]}
   */
  chain() {
    const chain = [];
    for (let block = /** @type {Block | null} */ (this); block; block = block.outer) {
      while (block.outer && block.canForget(block.outer)) {
        block.outer = block.outer.outer;
      }
      chain.push(block);
    }
    return chain;
  }

  /**
   * A block that has ended matters only for its loss, and only for names whose calls do not fail at this block already.
   * @param {Block} outer
   * @returns {boolean}
   */
  canForget(outer) {
    const { outcome, session, holder } = outer;
    if (!outcome) {
      return false;
    }
    return holder.want.mode === "permit" || [...holder.claims.values()].every((claim) => {
      const own = this.claimFor(session, claim.name);
      return Boolean(own && this.outcome && this.lossOf(own)) || (!outcome.loss && !outer.mustWatch(claim));
    });
  }

  /**
   * Reports whether a claim's grant is lost or may yet turn out to be, and no block further out would show that.
   * @param {Claim} claim of this block
   * @returns {boolean}
   */
  mustWatch({ grant, name }) {
    for (let block = this.outer; block; block = block.outer) {
      if (block.claimFor(this.session, name)?.grant === grant) {
        return false;
      }
    }
    return !grant.isReleased || grant.lost !== null;
  }
}

/**
 * @param {unknown} lock
 * @returns {Block | null} null for anything but a lock
 */
function blockOf(lock) {
  return blocks.get(/** @type {object} */ (lock)) || null;
}

module.exports = { Block, blockOf };
