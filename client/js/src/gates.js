"use strict";

/** @typedef {{inside: number, waiting: Set<Ticket>}} Gate */

/** A place at a gate: first in its queue, and then inside. */
class Ticket {
  /** @param {(ticket: Ticket) => void} onLeave */
  constructor(onLeave) {
    this.onLeave = onLeave;
    this.isInside = false;
    this.hasLeft = false;
    this.wake = () => {};
  }

  /**
   * Waits until the ticket is inside or has left. Call it at most once.
   * @param {AbortSignal} [signal] makes a ticket that still waits leave
   * @returns {Promise<boolean>} whether it is inside
   */
  async admitted(signal) {
    if (!this.isInside && !this.hasLeft && !(signal && signal.aborted)) {
      const leave = () => this.leave();
      signal?.addEventListener("abort", leave);
      await new Promise((resolve) => {
        this.wake = () => resolve(undefined);
      });
      signal?.removeEventListener("abort", leave);
    }
    return this.isInside;
  }

  /** Gives up the place. Further calls do nothing. */
  leave() {
    if (!this.hasLeft) {
      this.hasLeft = true;
      this.onLeave(this);
      this.isInside = false;
      this.wake();
    }
  }
}

/** For each key, a gate that has room for some tickets, and admits the others in order. */
class Gates {
  /** @param {number} size may be Infinity */
  constructor(size) {
    this.size = size;
    /** @type {Map<string, Gate>} Of the keys that are in use. */
    this.byKey = new Map();
  }

  /**
   * @param {string} [key]
   * @returns {Ticket} which must leave
   */
  enter(key = "") {
    const gate = this.byKey.get(key) || { inside: 0, waiting: new Set() };
    this.byKey.set(key, gate);
    const ticket = new Ticket((leaving) => {
      gate.inside -= leaving.isInside ? 1 : 0;
      gate.waiting.delete(leaving);
      this.admitNext(gate);
      if (gate.inside === 0) {
        this.byKey.delete(key);
      }
    });
    gate.waiting.add(ticket);
    this.admitNext(gate);
    return ticket;
  }

  /**
   * @private
   * @param {Gate} gate
   */
  admitNext(gate) {
    if (gate.inside < this.size && gate.waiting.size > 0) {
      const [next] = gate.waiting;
      gate.waiting.delete(next);
      gate.inside++;
      next.isInside = true;
      next.wake();
    }
  }
}

module.exports = { Gates };
