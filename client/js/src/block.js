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

  /** The loss that the call reports. A block that has ended normally stays so, whatever befalls its borrowers. */
  get loss() {
    if (this.outcome) {
      return this.outcome.loss;
    }
    this.holder.check(now());
    return this.holder.lost;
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
  canForget({ outcome, session, holder }) {
    if (!outcome) {
      return false;
    }
    if (!outcome.loss || holder.want.mode === "permit") {
      return true;
    }
    return Boolean(this.outcome?.loss) && [...holder.claims.keys()].every((name) => this.claimFor(session, name));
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
