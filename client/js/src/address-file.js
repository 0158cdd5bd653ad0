"use strict";

// A service can run for longer than any of the nodes that it knew at its start, while `lockd run` or an operator keeps
// the file "addresses" current. So a client whose addresses are from that file reads it again when no node serves it.
// It does not do so earlier, because the file may have been prepared for a move to another cluster.

const { isConfidential, readAddresses } = require("./addresses");
const { reloading } = require("./credentials");

/** @typedef {import("./addresses").Address} Address */

/**
 * Returns a function that reads the file again. If that is unusable, it returns the previous addresses.
 * @param {import("./settings").Setting} file
 * @param {Address[]} first the addresses at the start, for which the client has loaded its credentials
 * @param {boolean} hasToken
 * @param {(problem: string) => void} warn
 * @returns {() => Address[]}
 */
function addressReader(file, first, hasToken, warn) {
  const hasTLS = first.some(({ isTLS }) => isTLS);
  const read = reloading(first, () => {
    const addresses = readAddresses(file);
    for (const address of addresses) {
      if (hasToken && !isConfidential(address)) {
        throw new TypeError(`${file.source}: the access token would reach ${address.label} unencrypted`);
      }
      if (address.isTLS && !hasTLS) {
        throw new TypeError(`${file.source}: the client has started without TLS, so ${address.label} needs a restart`);
      }
    }
    return addresses;
  }, warn);
  return () => read(true);
}

module.exports = { addressReader };
