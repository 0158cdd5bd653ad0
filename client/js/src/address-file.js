"use strict";

// A service can run for longer than any of the nodes that it knew at its start, while `lockd run` or an operator keeps
// the file "addresses" current. So a client whose addresses are from that file reads it again after each failure. A
// holder has no time to wait for every dead address first.
//
// But the file may have been prepared for a move to another cluster, which would grant the same locks again. So a new
// address is unproven until it has responded: its requests name the cluster that the client has seen, and only that
// cluster's responses count. The old addresses stay in use beside a changed file, until one of two things happens:
//
// - One of the file's addresses responds, and so confirms the file. Its other addresses stay unproven, so a stray node
//   of another cluster never takes over.
// - All addresses fail, old and new. The client forgets its cluster, and the next response names the new one.

const { isConfidential, readAddresses } = require("./addresses");
const { reloading } = require("./credentials");
const { isAmong } = require("./nodes");

/** @typedef {import("./addresses").Address} Address */
/** @typedef {import("./nodes").Node} Node */
/** @typedef {import("./nodes").NodeList} NodeList */

/**
 * It is replaced and never modified. The worker thread continues from a copy.
 * @typedef {object} AddressFileState
 * @property {import("./settings").Setting} file
 * @property {boolean} hasToken
 * @property {boolean} hasTLS whether the client has loaded its credentials for TLS
 * @property {Address[]} listed the file's last usable content
 * @property {Address[]} unproven
 * @property {boolean} isPending whether the old addresses are in use beside the listed ones
 * @property {string} cluster of the last response that has counted, or ""
 */

/** Keeps a NodeList in step with the file. */
class AddressFile {
  /**
   * @param {AddressFileState} state
   * @param {(problem: string) => void} warn
   */
  constructor(state, warn) {
    this.state = state;
    /** Returns the previous addresses if the file is unusable. */
    this.read = reloading(state.listed, () => readUsable(state), warn);
    /** @type {Set<Node>} Since the last response. */
    this.failed = new Set();
  }

  /**
   * @param {import("./settings").Setting} file
   * @param {Address[]} listed its addresses at the client's start
   * @param {boolean} hasToken
   * @param {(problem: string) => void} warn
   * @returns {AddressFile}
   */
  static of(file, listed, hasToken, warn) {
    const hasTLS = listed.some(({ isTLS }) => isTLS);
    return new AddressFile({ file, hasToken, hasTLS, listed, unproven: [], isPending: false, cluster: "" }, warn);
  }

  /**
   * @param {Node} node
   * @returns {string} the cluster for which it has to respond, or "" if any will do
   */
  requiredCluster({ address }) {
    return isAmong(address, this.state.unproven) ? this.state.cluster : "";
  }

  /**
   * Records the cluster of a response that counts.
   * @param {Node} node
   * @param {string} cluster
   * @param {NodeList} nodes
   */
  noteCluster({ address }, cluster, nodes) {
    const { state } = this;
    const isNews = cluster !== state.cluster || isAmong(address, state.unproven);
    if (isNews && nodes.has(address)) {
      this.state = { ...state, cluster, unproven: state.unproven.filter((other) => !isAmong(other, [address])) };
    }
    if (state.isPending && isAmong(address, state.listed)) {
      this.dropOld(nodes);
    }
  }

  noteResponse() {
    if (this.failed.size > 0) {
      this.failed.clear();
    }
  }

  /**
   * @param {Node} node
   * @param {NodeList} nodes
   */
  noteFailure(node, nodes) {
    this.failed.add(node);
    const haveAllFailed = () => nodes.order.every((other) => this.failed.has(other));
    const { cluster, listed: before, unproven } = this.state;
    if (cluster === "" && !haveAllFailed()) {
      return; // nothing could prove a new address
    }
    const listed = this.read(true);
    if (!listed.every((one) => isAmong(one, before)) || !before.every((one) => isAmong(one, listed))) {
      const proven = nodes.order.map(({ address }) => address).filter((address) => !isAmong(address, unproven));
      this.state = { ...this.state, listed, unproven: listed.filter((one) => !isAmong(one, proven)), isPending: true };
      nodes.replace([...listed, ...proven]);
    }
    if (this.state.isPending && (cluster === "" || haveAllFailed())) {
      this.state = { ...this.state, cluster: "" };
      this.failed.clear();
      this.dropOld(nodes);
    }
  }

  /**
   * @private
   * @param {NodeList} nodes
   */
  dropOld(nodes) {
    this.state = { ...this.state, isPending: false };
    nodes.replace(this.state.listed);
  }
}

/**
 * @param {AddressFileState} state
 * @returns {Address[]}
 */
function readUsable({ file, hasToken, hasTLS }) {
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
}

module.exports = { AddressFile };
