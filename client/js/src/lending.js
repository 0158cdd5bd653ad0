"use strict";

// The rules by which a call borrows the locks of the calls that enclose it. This file has no clock and no I/O.
//
// Each call has a Claim on each of its names. The claims on one name of one grant form a tree. Its root belongs to the
// call that got the grant from the cluster, and the children of a claim belong to the calls that have borrowed it:
//
//   request("a")                       root: has the grant
//     request("a", inside)             has the root's turn
//       request("a", inside)           has its parent's turn
//       request("a", inside)           waits for its parent's turn
//     request("a", inside)             waits for the root's turn
//
// A shared claim has any number of children. An exclusive claim has one at a time, and the others wait for their turn.
// A child stays in the tree until it has ended and has no children itself. So the exclusive claims of a tree form one
// path, in which each call encloses the next, and calls that run in parallel exclude each other at any depth.
//
// A claim lends until it ends or its grant is lost, even after its root has ended.

const { TurnQueue } = require("./turn-queue");

/** @typedef {import("../lockd").Mode} Mode */
/** @typedef {Map<string, Claim>} Claims Of one call, by full name. */

// A loop that restarts itself from inside its block would pass the lock on for ever, and starve the waiters at the
// cluster. Only waiting tells such a block from one that waits for its nested call. So once the root has ended, a call
// first gives its lender time to end. The time grows with the lender's generation: the number of claims, from it up to
// the root, that have outlived their own lender. The usual background task has generation 1, and lends immediately.
const FIRST_PAUSED_GENERATION = 2;
const FIRST_PAUSE_MS = 10;
const PAUSE_FACTOR = 10;
const MAX_PAUSE_MS = 60000;

let turnCount = 0;

/** The right of one call to one name. */
class Claim {
  /**
   * @param {import("./grant").Grant} grant
   * @param {string} name
   * @param {number} token
   * @param {Mode} mode of the call, which for a borrower may be weaker than the mode of the grant
   * @param {Claim | null} parent
   */
  constructor(grant, name, token, mode, parent) {
    this.grant = grant;
    this.name = name;
    this.token = token;
    this.mode = mode;
    this.parent = parent;
    this.childCount = 0;
    this.hasEnded = false;
    this.hasEndedBeforeParent = false;
    /** The turns that wait at an exclusive claim, the oldest first. */
    this.queue = new TurnQueue();
    /** Repeats those that may overtake here, and that this claim has last kept waiting. No others need a look. */
    this.overtakers = new TurnQueue();
    /** @type {Set<Turn>} Also at a shared claim, where they wait only for their other names. */
    this.turns = new Set();
    /** @type {Set<() => void>} Are called when the claim's block ends or is lost. */
    this.watchers = new Set();
  }

  get canLend() {
    return !this.hasEnded && !this.grant.lost;
  }

  /** How long a call waits for this claim to end before it borrows. */
  get pauseMs() {
    if (!this.grant.isFinished) {
      return 0;
    }
    let generation = 0;
    for (let claim = /** @type {Claim} */ (this); claim.parent; claim = claim.parent) {
      generation += claim.parent.hasEnded && !claim.hasEndedBeforeParent ? 1 : 0;
    }
    const steps = generation - FIRST_PAUSED_GENERATION;
    return steps < 0 ? 0 : Math.min(FIRST_PAUSE_MS * PAUSE_FACTOR ** steps, MAX_PAUSE_MS);
  }

  /**
   * Reports whether this claim keeps others from borrowing from a lender, because it has borrowed from it at any depth.
   * @param {Claim} lender
   * @returns {boolean}
   */
  hasTurnOf(lender) {
    let ancestor = this.parent;
    while (ancestor && ancestor !== lender) {
      ancestor = ancestor.parent;
    }
    return ancestor !== null && lender.mode === "exclusive";
  }

  /**
   * @param {Mode} mode
   * @returns {Claim}
   */
  addChild(mode) {
    this.childCount++;
    return new Claim(this.grant, this.name, this.token, mode, this);
  }

  /**
   * Ends the claim, and removes from the tree what has ended and has no children.
   * @returns {Claim} the nearest one that stays
   */
  prune() {
    this.hasEnded = true;
    this.hasEndedBeforeParent = !this.parent?.hasEnded;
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
    if (this.childCount === 0) {
      this.queue.first?.beginIfDue();
    }
    // Each one leaves the list, with the turn or for the lender that still keeps it waiting.
    while (this.childCount === 0 && this.overtakers.first) {
      this.overtakers.first.beginIfDue();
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
 * @param {number} nameCount
 * @param {Mode} mode
 * @param {boolean} isAsking whether the call has asked to borrow from these lenders
 * @param {Claim[]} lenders at most one for each name
 * @returns {Decision}
 */
function decide(nameCount, mode, isAsking, lenders) {
  const shared = lenders.filter((lender) => lender.mode === "shared");
  const areAllShared = shared.length === lenders.length;
  if (lenders.length === 0) {
    return { action: "acquire", lenders };
  }
  if (!isAsking) {
    return mode === "shared" && areAllShared ? { action: "try", lenders } : { action: "acquire", lenders: [] };
  }
  if (mode === "exclusive" && shared.length > 0) {
    return { action: "upgrade", lenders: shared };
  }
  return { action: areAllShared || lenders.length === nameCount ? "borrow" : "overlap", lenders };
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
    this.number = turnCount++;
    this.lenders = lenders;
    this.exclusive = lenders.filter((lender) => lender.mode === "exclusive");
    this.mode = mode;
    this.innermost = innermost;
    this.onEnd = onEnd;
    /** @type {Claim | null} The lender that lists this turn among its overtakers. */
    this.listedAt = null;
    lenders.forEach((lender) => lender.turns.add(this));
    this.exclusive.forEach((lender) => lender.queue.add(this));
    this.beginIfDue();
  }

  /** @returns {Claim | undefined} a lender that keeps the call waiting */
  findBlocker() {
    return this.exclusive.find((lender) => {
      return lender.childCount > 0 || (lender.queue.first !== this && !this.mayOvertakeAt(lender));
    });
  }

  beginIfDue() {
    const blocker = this.findBlocker();
    if (blocker) {
      this.listAt(this.mayOvertakeAt(blocker) ? blocker : null);
    } else {
      this.begin();
    }
  }

  /**
   * @private
   * @param {Claim | null} lender
   */
  listAt(lender) {
    if (lender !== this.listedAt) {
      this.listedAt?.overtakers.delete(this);
      lender?.overtakers.add(this);
      this.listedAt = lender;
    }
  }

  begin() {
    this.leaveQueues();
    this.onEnd(this.lenders.map((lender) => lender.addChild(this.mode)));
  }

  /** Gives up the wait, which must not have ended. */
  cancel() {
    this.leaveQueues();
    this.admitOthers();
  }

  /**
   * @private
   * @param {Claim} lender
   * @returns {boolean}
   */
  mayOvertakeAt(lender) {
    return this.innermost.get(lender.name) !== lender;
  }

  leaveQueues() {
    this.listAt(null);
    this.lenders.forEach((lender) => lender.turns.delete(this));
    this.exclusive.forEach((lender) => lender.queue.delete(this));
  }

  /** A turn that leaves frees no claim, so it helps only those who become the first. */
  admitOthers() {
    this.exclusive.forEach((lender) => lender.queue.first?.beginIfDue());
  }
}

/**
 * Ends the claims of a call. Those who wait to borrow from it must look for a lender further out.
 * @param {Claim[]} claims
 */
function giveBack(claims) {
  const remaining = claims.map((claim) => claim.prune());
  dismiss(claims);
  remaining.forEach((claim) => claim.admitNext());
}

/**
 * Ends the waits at some claims without a loan. All leave their queues first, so that none is admitted because another
 * has left.
 * @param {Claim[]} claims
 */
function dismiss(claims) {
  const turns = new Set(claims.flatMap((claim) => [...claim.turns]));
  const dismissed = [...turns].sort((a, b) => a.number - b.number);
  dismissed.forEach((turn) => turn.leaveQueues());
  dismissed.forEach((turn) => turn.onEnd(null));
  dismissed.forEach((turn) => turn.admitOthers());
  claims.forEach((claim) => claim.watchers.forEach((watcher) => watcher()));
}

module.exports = { Claim, Turn, decide, dismiss, giveBack };
