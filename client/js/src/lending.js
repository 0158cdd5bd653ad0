"use strict";

// The rules by which a call borrows the locks of the calls that enclose it. This file has no clock and no I/O.
//
// Each call has a Claim on each of its names. The claims on one name of one grant form a tree. Its root belongs to the
// call that got the grant from the cluster, and the children of a claim belong to the calls that have borrowed it:
//
//   request("a")                       root: has the grant
//     request("a", reentrant)          has the root's turn
//       request("a", reentrant)        has its parent's turn
//       request("a", reentrant)        waits for its parent's turn
//     request("a", reentrant)          waits for the root's turn
//
// A shared claim has any number of children. An exclusive claim has one at a time, and the others wait for their turn.
// A child stays in the tree until it has ended and has no children itself. So the exclusive claims of a tree form one
// path, in which each call encloses the next, and calls that run in parallel exclude each other at any depth.
//
// A tree grows only until its root ends or is lost. Otherwise borrowers could pass a lock on for ever, and starve the
// waiters at the cluster.

/** @typedef {import("../lockd").Mode} Mode */
/** @typedef {Map<string, Claim>} Claims Of one call, by full name. */

/** What the trees of one grant have in common. */
class Lending {
  /**
   * @param {import("./grant").Grant} grant is not used here
   * @param {Map<string, number>} tokens by full name
   * @param {Mode} mode
   */
  constructor(grant, tokens, mode) {
    this.grant = grant;
    /** @type {Claims} */
    this.roots = new Map([...tokens].map(([name, token]) => [name, new Claim(this, name, token, mode, null)]));
    /** @type {Set<Turn>} Those that wait anywhere in the trees. */
    this.turns = new Set();
    this.isClosed = false;
  }

  /** Stops lending. Those who have borrowed already keep their claims. */
  close() {
    this.isClosed = true;
    dismiss(this.turns);
  }
}

/** The right of one call to one name. */
class Claim {
  /**
   * @param {Lending} lending
   * @param {string} name
   * @param {number} token
   * @param {Mode} mode of the call, which for a borrower may be weaker than the mode of the grant
   * @param {Claim | null} parent
   */
  constructor(lending, name, token, mode, parent) {
    this.lending = lending;
    this.name = name;
    this.token = token;
    this.mode = mode;
    this.parent = parent;
    this.childCount = 0;
    this.hasEnded = false;
    /** @type {Set<Turn>} The oldest first. At a shared claim, they wait only for their other names. */
    this.queue = new Set();
  }

  get canLend() {
    return this.mode !== "permit" && !this.hasEnded && !this.lending.isClosed;
  }

  /**
   * @param {Mode} mode
   * @returns {Claim}
   */
  addChild(mode) {
    this.childCount++;
    return new Claim(this.lending, this.name, this.token, mode, this);
  }

  /**
   * Ends the claim, and removes from the tree what has ended and has no children.
   * @returns {Claim} the nearest one that stays
   */
  prune() {
    this.hasEnded = true;
    /** @type {Claim} */
    let claim = this;
    while (claim.parent && claim.hasEnded && claim.childCount === 0) {
      claim = claim.parent;
      claim.childCount--;
    }
    return claim;
  }

  /** Lends the claim to the first in its queue who can begin, if it is free. */
  admitNext() {
    for (const turn of this.queue) {
      if (this.childCount > 0) {
        return;
      }
      turn.beginIfDue();
    }
  }
}

/**
 * What a call does about the locks that enclose it.
 *
 * - "acquire": it borrows nothing.
 * - "borrow": it borrows from the lenders, and acquires its other names.
 * - "try": it does the same, but only after the cluster has refused it a grant of its own.
 * - "upgrade" and "overlap": it fails. The first would wait for itself. The second would wait at the cluster while it
 *   keeps an exclusive lock, which invites the deadlocks that a multi-lock is meant to prevent.
 * @typedef {object} Decision
 * @property {"acquire" | "borrow" | "try" | "upgrade" | "overlap"} action
 * @property {Claim[]} lenders
 */

/**
 * @param {Set<string>} names
 * @param {Mode} mode
 * @param {boolean} isReentrant
 * @param {Claims[]} enclosing the innermost first
 * @returns {Decision}
 */
function decide(names, mode, isReentrant, enclosing) {
  const lenders = [...names].flatMap((name) => enclosing.find((claims) => claims.get(name)?.canLend)?.get(name) ?? []);
  const shared = lenders.filter((lender) => lender.mode === "shared");
  const areAllShared = shared.length === lenders.length;
  if (lenders.length === 0) {
    return { action: "acquire", lenders };
  }
  if (!isReentrant) {
    return mode === "shared" && areAllShared ? { action: "try", lenders } : { action: "acquire", lenders: [] };
  }
  if (mode === "exclusive" && shared.length > 0) {
    return { action: "upgrade", lenders: shared };
  }
  return { action: areAllShared || lenders.length === names.size ? "borrow" : "overlap", lenders };
}

/**
 * A call's wait to borrow all its names together.
 *
 * The first in a queue keeps a free name from later calls while it waits for its other names. The exception is a call
 * that holds a further lock inside the lender. The first may be waiting for that lock, so both would wait for ever.
 */
class Turn {
  /**
   * @param {Claim[]} lenders
   * @param {Mode} mode
   * @param {Claims} innermost of the calls that enclose this one
   * @param {(claims: Claim[] | null) => void} onEnd gets null if a lender has stopped lending. It may be called before
   *   the constructor returns.
   */
  constructor(lenders, mode, innermost, onEnd) {
    this.lenders = lenders;
    this.exclusive = lenders.filter((lender) => lender.mode === "exclusive");
    this.mode = mode;
    this.innermost = innermost;
    this.onEnd = onEnd;
    for (const lender of lenders) {
      lender.queue.add(this);
      lender.lending.turns.add(this);
    }
    this.beginIfDue();
  }

  beginIfDue() {
    if (this.exclusive.every((lender) => lender.childCount === 0 && this.isNextAt(lender))) {
      this.leaveQueues();
      this.onEnd(this.lenders.map((lender) => lender.addChild(this.mode)));
    }
  }

  /** Gives up the wait, if it has not ended. */
  cancel() {
    this.leaveQueues();
    this.admitOthers();
  }

  /**
   * @private
   * @param {Claim} lender
   */
  isNextAt(lender) {
    const [first] = lender.queue;
    return first === this || this.innermost.get(lender.name) !== lender;
  }

  leaveQueues() {
    for (const lender of this.lenders) {
      lender.queue.delete(this);
      lender.lending.turns.delete(this);
    }
  }

  admitOthers() {
    this.exclusive.forEach((lender) => lender.admitNext());
  }
}

/**
 * Ends the claims of a borrower. Those who wait to borrow from it must look for a lender further out.
 * @param {Claim[]} claims
 */
function giveBack(claims) {
  const remaining = claims.map((claim) => claim.prune());
  dismiss(new Set(claims.flatMap((claim) => [...claim.queue])));
  remaining.forEach((claim) => claim.admitNext());
}

/**
 * Ends waits without a loan. All leave their queues first, so that none is admitted because another has left.
 * @param {Set<Turn>} turns
 */
function dismiss(turns) {
  const dismissed = [...turns];
  dismissed.forEach((turn) => turn.leaveQueues());
  dismissed.forEach((turn) => turn.onEnd(null));
  dismissed.forEach((turn) => turn.admitOthers());
}

module.exports = { Claim, Lending, Turn, decide, giveBack };
