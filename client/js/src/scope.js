"use strict";

// The callback of a lock runs in a scope, as does all that it starts. A wait in that scope names the lease of the lock,
// so that the cluster can report deadlocks.

const { AsyncLocalStorage } = require("node:async_hooks");

/** @typedef {{leaseId: string, isOpen: boolean}} Scope */

// The most that one request may name.
const MAX_LEASES = 16;

/** @type {AsyncLocalStorage<Scope[]>} The outermost first. */
const storage = new AsyncLocalStorage();
let openCount = 0;

/** @returns {Scope[]} */
function openScopes() {
  return (storage.getStore() || []).filter((scope) => scope.isOpen).slice(-MAX_LEASES);
}

/**
 * @template T
 * @param {import("./grant").Grant} grant
 * @param {() => T} callback
 * @returns {Promise<Awaited<T>>}
 */
async function runInScope(grant, callback) {
  const scope = { leaseId: grant.lease.split(".")[0], isOpen: true };
  openCount++;
  try {
    return await storage.run([...openScopes(), scope], callback);
  } finally {
    scope.isOpen = false; // timers of the callback outlive it
    if (--openCount === 0) {
      storage.disable(); // it can slow down every await of the process
    }
  }
}

/** @returns {string} the value of the header Lockd-Holding for the caller */
function heldLeases() {
  return openScopes().map((scope) => scope.leaseId).join(",");
}

module.exports = { runInScope, heldLeases };
