"use strict";

const { queueRealMicrotask } = require("./real-time");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {{inside: number, waiting: Set<Ticket>}} Gate */

/** A place at a gate: first in its queue, and then inside. */
class Ticket {
  /**
   * @param {Gates} gates
   * @param {string} key
   * @param {() => void} onAdmission
   */
  constructor(gates, key, onAdmission) {
    this.gates = gates;
    this.key = key;
    this.onAdmission = onAdmission;
    this.isInside = false;
    this.hasLeft = false;
  }

  /**
   * Waits until the ticket is inside, in place of onAdmission.
   * @param {Signal} signal ends the wait
   * @returns {Promise<boolean>} whether it is inside
   */
  admitted(signal) {
    return new Promise((resolve) => {
      const wake = () => {
        signal.removeEventListener("abort", wake);
        resolve(this.isInside);
      };
      this.onAdmission = wake;
      signal.addEventListener("abort", wake);
      if (this.isInside || signal.aborted) {
        wake();
      }
    });
  }

  /** Gives up the place. Further calls do nothing. */
  leave() {
    if (!this.hasLeft) {
      this.hasLeft = true;
      this.gates.remove(this);
      this.isInside = false;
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
   * @param {string} key
   * @param {() => void} [onAdmission] is called soon after the ticket is inside, unless it has left
   * @returns {Ticket} which must leave
   */
  enter(key, onAdmission = () => {}) {
    const gate = this.byKey.get(key) || { inside: 0, waiting: new Set() };
    this.byKey.set(key, gate);
    const ticket = new Ticket(this, key, onAdmission);
    gate.waiting.add(ticket);
    this.admitNext(gate);
    return ticket;
  }

  /**
   * @param {string} key
   * @returns {boolean}
   */
  isFull(key) {
    return (this.byKey.get(key)?.inside ?? 0) >= this.size;
  }

  /** @param {Ticket} ticket */
  remove(ticket) {
    const gate = /** @type {Gate} */ (this.byKey.get(ticket.key));
    gate.inside -= ticket.isInside ? 1 : 0;
    gate.waiting.delete(ticket);
    this.admitNext(gate);
    if (gate.inside === 0) {
      this.byKey.delete(ticket.key);
    }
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
      queueRealMicrotask(() => next.isInside && next.onAdmission());
    }
  }
}

module.exports = { Gates };
