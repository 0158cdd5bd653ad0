"use strict";

const { timeOfDay } = require("./real-time");

// A long lease has a TTL of more than a day. People make one with `lockd acquire`, and no process stands behind it.

/** @typedef {import("../lockd").Holder} Holder */

const MAX_ORDINARY_TTL_MS = 24 * 60 * 60 * 1000;

/**
 * Names the holder whose long lease ends last, with that end.
 * @param {Holder[]} holders
 * @returns {string} "" if none is known to have a long lease
 */
function describeLongHolder(holders) {
  const [last] = holders
    .filter(({ ttl_ms: ttlMs = 0 }) => ttlMs > MAX_ORDINARY_TTL_MS)
    .sort((a, b) => (b.expires_in_ms || 0) - (a.expires_in_ms || 0));
  if (!last) {
    return "";
  }
  const leftMs = last.expires_in_ms;
  const end = leftMs ? `until ${new Date(timeOfDay() + leftMs).toJSON()}` : "whose end is unknown";
  return `${JSON.stringify(last.owner || last.lease_id)} with a long lease ${end}`;
}

module.exports = { describeLongHolder };
