"use strict";

// The callback of a lock runs in a scope, as does all that it starts. A call in that scope may borrow the lock. If it
// waits at the cluster, it names the lease of the lock, so that the cluster can report deadlocks.

const { AsyncLocalStorage } = require("node:async_hooks");

/**
 * @typedef {object} Scope
 * @property {import("./session").Session} session
 * @property {import("./lock").Holder} holder
 * @property {boolean} isOpen
 * @property {Set<string> | null} warnedNames see warnOfSelfWait
 */

// The most that one request may name.
const MAX_LEASES = 16;

/** @type {AsyncLocalStorage<Scope[]>} The outermost first. */
const storage = new AsyncLocalStorage();
let openCount = 0;

/** @returns {Scope[]} those of the caller, the outermost first */
function openScopes() {
  return (storage.getStore() || []).filter((scope) => scope.isOpen);
}

/**
 * @template T
 * @param {import("./session").Session} session
 * @param {import("./lock").Holder} holder
 * @param {() => T} callback
 * @returns {Promise<Awaited<T>>}
 */
async function runInScope(session, holder, callback) {
  /** @type {Scope} */
  const scope = { session, holder, isOpen: true, warnedNames: null };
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

/**
 * @param {Scope[]} scopes
 * @returns {string} the value of the header Lockd-Holding for a call in these scopes
 */
function heldLeases(scopes) {
  if (scopes.length === 0) {
    return "";
  }
  const grants = scopes.filter((scope) => scope.isOpen).flatMap((scope) => scope.holder.grants);
  return [...new Set(grants)].slice(-MAX_LEASES).map((grant) => grant.lease.split(".")[0]).join(",");
}

module.exports = { heldLeases, openScopes, runInScope };
