"use strict";

/** @typedef {import("./lending").Turn} Turn */
/** @typedef {{turn: Turn, previous: Link | null, next: Link | null}} Link */

/** A doubly linked list. A Set would skip all its deleted entries whenever it is asked for its first. */
class TurnList {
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

/**
 * The turns that wait at one exclusive claim, the oldest first.
 *
 * Only the first can begin, or one that may overtake it. The overtakers are grouped by what they wait for. If the
 * oldest of a group cannot begin, the others cannot either, so no search has to visit them.
 */
class TurnQueue {
  constructor() {
    this.all = new TurnList();
    /** @type {Map<string, {since: number, turns: TurnList}>} By Turn.needs, in the order of `since`. */
    this.overtakers = new Map();
  }

  get first() {
    return this.all.first;
  }

  /**
   * @param {Turn} turn
   * @param {boolean} mayOvertake
   */
  add(turn, mayOvertake) {
    this.all.add(turn);
    if (mayOvertake) {
      const group = this.overtakers.get(turn.needs) || { since: turn.number, turns: new TurnList() };
      this.overtakers.set(turn.needs, group);
      group.turns.add(turn);
    }
  }

  /** @param {Turn} turn must be in the queue */
  delete(turn) {
    this.all.delete(turn);
    const group = this.overtakers.get(turn.needs);
    group?.turns.delete(turn);
    if (group && !group.turns.first) {
      this.overtakers.delete(turn.needs);
    }
  }

  /** @returns {Turn | undefined} the oldest that can begin */
  findDue() {
    if (this.first?.isDue()) {
      return this.first;
    }
    /** @type {Turn | undefined} */
    let oldest;
    for (const { since, turns: { first } } of this.overtakers.values()) {
      if (oldest && oldest.number < since) {
        break;
      }
      if (first && (!oldest || first.number < oldest.number) && first.isDue()) {
        oldest = first;
      }
    }
    return oldest;
  }
}

module.exports = { TurnQueue };
