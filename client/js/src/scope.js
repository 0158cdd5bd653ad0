"use strict";

// The blocks that enclose a call. It may borrow their locks. If it waits at the cluster, it names their leases, so that
// the cluster can report deadlocks.
//
// A call *names* a block with the option inside, and with it the block that this one has named, and so on. It
// *inherits* the blocks in whose asynchronous context it runs. That does not prove that they wait for the call: a
// connection that was opened in a callback runs all its later events in that context, whichever request they serve.

const { AsyncLocalStorage } = require("node:async_hooks");
const { LockLostError } = require("./errors");
const { decide } = require("./lending");

/** @typedef {import("./block").Block} Block */
/** @typedef {import("./lending").Claim} Claim */

// The most that one request may name.
const MAX_LEASES = 16;

/** @type {AsyncLocalStorage<Block[]>} The innermost first. */
const storage = new AsyncLocalStorage();
let openCount = 0;

/** @type {(block: Block) => boolean} */
const isOpen = (block) => block.isOpen;

/** @returns {Block[]} the open ones of the caller, the innermost first */
function inheritedBlocks() {
  return (storage.getStore() || []).filter(isOpen);
}

/**
 * Runs the callback of a block, so that all that it starts inherits the block.
 * @template T
 * @param {Block} block
 * @param {(lock: import("../lockd").Lock) => T} callback
 * @returns {Promise<Awaited<T>>}
 */
async function runInScope(block, callback) {
  openCount++;
  try {
    return await storage.run([block, ...inheritedBlocks()], callback, block.toLock());
  } finally {
    block.end(); // timers of the callback outlive it
    if (--openCount === 0) {
      storage.disable(); // it can slow down every await of the process
    }
  }
}

/** The enclosing blocks of one call. Each list has the innermost first. */
class Scope {
  /**
   * Must be called in the context of the call.
   * @param {import("./session").Session} session
   * @param {Block | null} inside
   * @param {boolean} isReentrant
   */
  constructor(session, inside, isReentrant) {
    this.session = session;
    this.isReentrant = isReentrant;
    this.named = inside ? inside.chain() : [];
    this.inherited = inheritedBlocks();
    /** @type {Map<Claim, Block> | null} Those that the call has asked to lend. It shares their loss until it begins. */
    this.asked = null;
  }

  get isEmpty() {
    return this.named.length === 0 && this.inherited.length === 0;
  }

  get openBlocks() {
    return [...this.named, ...this.inherited].filter(isOpen);
  }

  /** The value of the header Lockd-Holding. */
  get heldLeases() {
    if (this.isEmpty) {
      return "";
    }
    const grants = this.openBlocks.reverse().flatMap((block) => block.holder.grants);
    return [...new Set(grants)].slice(-MAX_LEASES).map((grant) => grant.lease.split(".")[0]).join(",");
  }

  /** The loss that fails the call, if any. */
  get loss() {
    for (const [claim, block] of this.asked || []) {
      const loss = block.lossOf(claim);
      if (loss) {
        return new LockLostError(`the enclosing lock ${claim.name} was lost: ${loss.message}`, loss);
      }
    }
    return null;
  }

  /**
   * @param {import("./grant").Grant} own a new grant of the call
   * @returns {import("./grant").Grant[]} those that the call has asked to lend one of its names
   */
  grantsReplacedBy(own) {
    return [...this.asked?.keys() || []].filter(({ name }) => own.claims.has(name)).map(({ grant }) => grant);
  }

  /** The claims of the innermost open block. An inherited one counts too, because that changes only who goes first. */
  get innermostClaims() {
    const inherited = this.inherited.find(isOpen);
    const block = inherited && !this.named.includes(inherited) ? inherited : this.openBlocks[0];
    return block.holder.claims;
  }

  /**
   * Finds the lenders of this moment. The decision is void if there is a `loss` afterwards.
   * @param {string[]} names full ones, each once
   * @param {import("../lockd").Mode} mode
   * @returns {import("./lending").Decision}
   */
  decide(names, mode) {
    const open = this.inherited.filter(isOpen);
    const inherited = names.map((name) => this.findLender(open, name, this.isReentrant));
    const named = names.map((name) => this.findLender(this.named, name, true));
    if (!named.some(Boolean)) {
      return decide(names.length, mode, this.isReentrant, inherited.flatMap((lender) => lender || []));
    }
    // A shared block that lends to its context does so to this call too. If it has the turn of the named lender, the
    // call would otherwise wait for itself.
    const lenders = named.flatMap((lender, i) => {
      const shared = mode === "shared" && inherited[i]?.mode === "shared" ? inherited[i] : null;
      return (shared && (!lender || shared.hasTurnOf(lender)) ? shared : lender) || [];
    });
    return decide(names.length, mode, true, lenders);
  }

  /**
   * @private
   * @param {Block[]} blocks
   * @param {string} name
   * @param {boolean} isAsking whether the call has asked these blocks to lend, so that a lost one ends the search
   * @returns {Claim | null}
   */
  findLender(blocks, name, isAsking) {
    for (const block of blocks) {
      const claim = block.claimFor(this.session, name);
      if (!claim) {
        continue;
      }
      const loss = block.lossOf(claim); // a lock that is past its deadline stops lending
      if (isAsking) {
        this.asked = (this.asked || new Map()).set(claim, block);
      }
      if (isAsking && loss) {
        return null;
      }
      if (block.isOpen && claim.canLend && (isAsking || block.lendsToContext(claim))) {
        return claim;
      }
    }
    return null;
  }

  /**
   * @param {Claim} lender
   * @returns {boolean}
   */
  isNamed(lender) {
    return this.named.some((block) => block.claimFor(this.session, lender.name) === lender);
  }

  /**
   * @param {Claim} lender
   * @returns {Block | undefined} an open, inherited block that has the lender's turn
   */
  blockWithTurnOf(lender) {
    return this.inherited.find((block) => block.isOpen && block.claimFor(this.session, lender.name)?.hasTurnOf(lender));
  }
}

module.exports = { Scope, runInScope };
