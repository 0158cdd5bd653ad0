"use strict";

// The blocks that enclose a call. It may borrow their locks. If it waits at the cluster, it names their leases, so that
// the cluster can report deadlocks.

const { AsyncLocalStorage } = require("node:async_hooks");
const { now } = require("./clock");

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

/** The enclosing blocks of one call, the innermost first. */
class Scope {
  /**
   * Must be called in the context of the call.
   * @param {import("./session").Session} session
   */
  constructor(session) {
    this.session = session;
    this.inherited = inheritedBlocks();
  }

  get isEmpty() {
    return this.inherited.length === 0;
  }

  get openBlocks() {
    return this.inherited.filter(isOpen);
  }

  /** The value of the header Lockd-Holding. */
  get heldLeases() {
    if (this.isEmpty) {
      return "";
    }
    const grants = this.openBlocks.reverse().flatMap((block) => block.holder.grants);
    return [...new Set(grants)].slice(-MAX_LEASES).map((grant) => grant.lease.split(".")[0]).join(",");
  }

  /**
   * Returns the nearest held claim of this client for each name that has one, or nothing unless all are shared.
   * @param {string[]} names full ones, each once
   * @returns {Claim[]}
   */
  findLenders(names) {
    const time = now();
    const holders = this.openBlocks.filter(({ session }) => session === this.session).map(({ holder }) => holder);
    const held = holders.filter((holder) => holder.want.mode !== "permit" && holder.check(time));
    const lenders = names.flatMap((name) => held.find(({ claims }) => claims.has(name))?.claims.get(name) || []);
    return lenders.every(({ grant }) => grant.want.mode === "shared") ? lenders : [];
  }
}

module.exports = { Scope, runInScope };
