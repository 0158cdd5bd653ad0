"use strict";

// Each open request needs a connection, so a thousand callers could use up the files of their process and the
// connections of a node. Waits for different locks share no bound, because that could deadlock.

const { now } = require("./clock");
const { Gates } = require("./gates");
const { setPatientTimeout } = require("./timers");

const MAX_WAITS_PER_LOCK = 32;
const MAX_SPARES = 8;
const MANY_WAITS = MAX_WAITS_PER_LOCK + 8;
const MAX_SHORT_REQUESTS = 32;
// Leaves room for others while the group of one namespace has no leader.
const MAX_SHORT_REQUESTS_PER_LINE = 24;
const PROGRESS_MS = 1000;

/** The bounds on the requests of one client. */
class Crowd {
  /** @param {boolean} hasLocalQueue */
  constructor(hasLocalQueue) {
    const bound = (/** @type {number} */ size) => (hasLocalQueue ? size : Infinity);
    /** By lock: for the calls that wait at the cluster. */
    this.seats = new Gates(bound(MAX_WAITS_PER_LOCK));
    /** For the waits that have a second request. */
    this.spares = new Gates(MAX_SPARES);
    this.lines = new Gates(bound(MAX_SHORT_REQUESTS_PER_LINE));
    this.shortRequests = new Gates(bound(MAX_SHORT_REQUESTS));
    this.hasLocalQueue = hasLocalQueue;
    this.waits = 0;
    /** When a node has last served a request that had to take its turn. */
    this.servedAt = -Infinity;
  }

  /**
   * Whether a call should try its lock before it waits. A free one then needs no connection of its own, and no spare to
   * get past a node that hangs.
   */
  get triesFirst() {
    return this.hasLocalQueue && (this.waits > MANY_WAITS || this.spares.isFull(""));
  }

  /**
   * Queues a request that does not wait.
   * @param {string} line requests of one line cannot take all turns
   * @param {() => void} onTurn is called when the request may be sent
   * @returns {(wasServed: boolean) => void} ends the turn, or the wait for it
   */
  takeTurn(line, onTurn) {
    /** @type {ReturnType<Gates["enter"]> | null} */
    let turn = null;
    const place = this.lines.enter(line, () => {
      turn = this.shortRequests.enter("", onTurn);
    });
    return (wasServed) => {
      this.servedAt = wasServed ? now() : this.servedAt;
      turn?.leave();
      place.leave();
    };
  }

  /**
   * Starts the timeout of a wait for a turn. It is extended while the turns keep moving, because the call is then only
   * behind others of its client.
   * @param {() => void} callback
   * @param {number} ms
   * @returns {() => void} cancels the timeout
   */
  setTimeout(callback, ms) {
    const expire = () => {
      if (now() - this.servedAt < PROGRESS_MS) {
        cancel = setPatientTimeout(expire, PROGRESS_MS);
      } else {
        callback();
      }
    };
    let cancel = setPatientTimeout(expire, ms);
    return () => cancel();
  }
}

module.exports = { Crowd };
