"use strict";

// A reader calls a helper that takes the same shared lock, and a writer has queued in between. The helper would wait
// for the writer, and the writer for the reader. So the helper borrows the reader's grant. Only shared locks are lent.
// A claim lends until it ends or its grant is lost, even after the call that got the grant has ended.

/** @typedef {Map<string, Claim>} Claims Of one call, by full name. */

// A loop that restarts itself from inside its block would pass the lock on for ever, and starve the waiters at the
// cluster. Only waiting tells such a block from one that waits for its nested call. So once the root has ended, a call
// first gives its lender time to end. The time grows with the lender's generation: the number of claims, from it up to
// the root, that have outlived their own lender. The usual background task has generation 1, and lends immediately.
const FIRST_PAUSED_GENERATION = 2;
const FIRST_PAUSE_MS = 10;
const PAUSE_FACTOR = 10;
const MAX_PAUSE_MS = 60000;

/** The right of one call to one name. */
class Claim {
  /**
   * @param {import("./grant").Grant} grant
   * @param {string} name
   * @param {number} token
   * @param {Claim | null} parent
   */
  constructor(grant, name, token, parent) {
    this.grant = grant;
    this.name = name;
    this.token = token;
    this.parent = parent;
    this.hasEnded = false;
    this.hasEndedBeforeParent = false;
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

  lend() {
    return new Claim(this.grant, this.name, this.token, this);
  }

  end() {
    this.hasEnded = true;
    this.hasEndedBeforeParent = !this.parent?.hasEnded;
  }
}

module.exports = { Claim, FIRST_PAUSE_MS };
