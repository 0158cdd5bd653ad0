"use strict";

/** @typedef {import("../lockd").Lock} Lock */

/** One call's use of its locks, as nested calls see it. It is open until its callback settles, or until release(). */
class Block {
  /**
   * @param {import("./session").Session} session
   * @param {import("./lock").Holder} holder
   */
  constructor(session, holder) {
    this.session = session;
    this.holder = holder;
    this.isOpen = true;
    /** @type {Set<string> | null} See warnOfSelfWait. */
    this.warnedNames = null;
  }

  /**
   * @param {object} [methods] to add
   * @returns {Lock}
   */
  toLock(methods) {
    return this.holder.toLock(methods);
  }

  end() {
    this.isOpen = false;
  }
}

module.exports = { Block };
