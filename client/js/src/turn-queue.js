"use strict";

/** @typedef {import("./lending").Turn} Turn */
/** @typedef {{turn: Turn, previous: Link | null, next: Link | null}} Link */

/** A doubly linked list. A Set would skip all its deleted entries whenever it is asked for its first. */
class TurnQueue {
  constructor() {
    /** @type {Map<Turn, Link>} */
    this.links = new Map();
    /** @type {Link | null} */
    this.head = null;
    /** @type {Link | null} */
    this.tail = null;
  }

  get first() {
    return this.head?.turn;
  }

  /** @param {Turn} turn */
  add(turn) {
    const link = { turn, previous: this.tail, next: null };
    this.links.set(turn, link);
    if (this.tail) {
      this.tail.next = link;
    } else {
      this.head = link;
    }
    this.tail = link;
  }

  /** @param {Turn} turn must be in the list */
  delete(turn) {
    const { previous, next } = /** @type {Link} */ (this.links.get(turn));
    this.links.delete(turn);
    if (previous) {
      previous.next = next;
    } else {
      this.head = next;
    }
    if (next) {
      next.previous = previous;
    } else {
      this.tail = previous;
    }
  }
}

module.exports = { TurnQueue };
