"use strict";

// Requests for any one of several locks.

const { randomInt } = require("node:crypto");
const { fullName } = require("./options");

/** @typedef {import("./grant").Want} Want */
/** @typedef {import("./options").LockName} LockName */

/**
 * Returns the want with each lock once, in a random order. The cluster grants the first free lock, so in a fixed order
 * a broken first device would get every job.
 * @param {Want} want
 * @returns {Want}
 */
function shuffled(want) {
  if (want.mode !== "exclusive" || want.supersede) {
    throw new TypeError("the option any takes one exclusive lock, so it excludes other modes, supersede and rank");
  }
  const entries = [...new Map(want.locks.map((lock, i) => [fullName(lock), { lock, name: want.names[i] }])).values()];
  const order = entries.map(({ lock }) => lock);
  for (let i = order.length - 1; i > 0; i--) {
    const j = randomInt(i + 1);
    [order[i], order[j]] = [order[j], order[i]];
  }
  return { ...want, names: entries.map(({ name }) => name), locks: entries.map(({ lock }) => lock), anyOrder: order };
}

/**
 * Returns the want for the lock that was granted, or null unless that is exactly one of the wanted locks.
 * @param {Want} want
 * @param {LockName[]} grants of the response
 * @returns {Want | null}
 */
function narrowed(want, grants) {
  const [granted] = grants;
  const i = grants.length === 1 && granted ? want.locks.map(fullName).indexOf(fullName(granted)) : -1;
  return i < 0 ? null : { ...want, names: [want.names[i]], locks: [want.locks[i]] };
}

/**
 * Returns the name under which a call waits in the client, or null if it does not. Calls for any of several locks share
 * it only if they have the same locks, or one could wait there although a lock of its own is free.
 * @param {Want} want
 * @returns {string | null}
 */
function seatOf({ locks, anyOrder }) {
  return anyOrder || locks.length === 1 ? locks.map(fullName).sort().join("\0") : null;
}

module.exports = { narrowed, seatOf, shuffled };
