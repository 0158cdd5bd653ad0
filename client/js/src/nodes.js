"use strict";

const dns = require("node:dns");
const net = require("node:net");
const { isDeepStrictEqual } = require("node:util");
const { now } = require("./clock");

/** @typedef {import("./addresses").Address} Address */
/** @typedef {import("./address-file").AddressFile} AddressFile */

/**
 * One IP address of a configured address.
 * @typedef {object} Node
 * @property {Address} address
 * @property {string} ip "" until the name has been resolved
 */

const MIN_RESOLVE_INTERVAL_MS = 500;

/** Chooses the node for each request. It stays with a node until that fails. */
class NodeList {
  /**
   * @param {Address[]} addresses
   * @param {import("../lockd").Lookup} lookup
   * @param {boolean} [isShuffled] whether to ignore the order of the addresses
   * @param {AddressFile | null} [file] from which the addresses are
   */
  constructor(addresses, lookup, isShuffled = false, file = null) {
    this.lookup = lookup;
    this.isShuffled = isShuffled;
    this.file = file;
    /** @type {Node[]} The first one is the current node. */
    this.order = this.newNodes(addresses);
    /** @type {Map<Address, Promise<Error | null>>} */
    this.openLookups = new Map();
    /** @type {Map<Address, number>} */
    this.resolvedAt = new Map();
    this.hasResolvedAhead = false;
  }

  /**
   * Continues with the nodes of a list in another thread. A custom lookup cannot go there, and the system's resolver
   * might lead to other hosts, so only the addresses that it has found are used.
   * @param {Node[]} order
   * @param {boolean} hasCustomLookup
   * @param {AddressFile | null} file
   * @returns {NodeList}
   */
  static copyOf(order, hasCustomLookup, file) {
    const list = new NodeList([], hasCustomLookup ? refuseLookup : dns.lookup, false, file);
    list.order = order.filter(({ ip }) => ip !== "" || !hasCustomLookup);
    const named = hasCustomLookup ? [] : order.filter(({ address }) => !net.isIP(address.hostname));
    list.resolvedAt = new Map(named.map(({ address }) => [address, now()]));
    return list;
  }

  /**
   * @private
   * @param {Address[]} addresses
   * @returns {Node[]}
   */
  newNodes(addresses) {
    const nodes = addresses.map((address) => ({ address, ip: net.isIP(address.hostname) ? address.hostname : "" }));
    return this.isShuffled ? shuffled(nodes) : nodes;
  }

  get size() {
    return this.order.length;
  }

  /**
   * Returns the first of the nodes that occur least often in `busy`.
   * @param {Node[]} [busy] the nodes of open requests for the same thing, which may hang
   * @returns {Node}
   */
  choose(busy = []) {
    const loads = this.order.map((node) => busy.filter((other) => other === node).length);
    return this.order[loads.indexOf(Math.min(...loads))];
  }

  /**
   * @param {Node} node
   * @returns {Node}
   */
  after(node) {
    return this.order[(this.order.indexOf(node) + 1) % this.size];
  }

  /**
   * Makes a node the current one.
   * @param {Node} node
   */
  prefer(node) {
    const i = Math.max(this.order.indexOf(node), 0);
    this.order = [...this.order.slice(i), ...this.order.slice(0, i)];
  }

  /**
   * Moves on from a node, and resolves its name again in the background.
   * @param {Node} node
   */
  noteFailure(node) {
    // Of several requests that fail at one node, only the first moves on.
    if (this.order[0] === node) {
      this.prefer(this.after(node));
    }
    const resolvedAt = this.resolvedAt.get(node.address);
    if (resolvedAt !== undefined && now() - resolvedAt >= MIN_RESOLVE_INTERVAL_MS) {
      this.resolve(node.address); // if that fails, the last result stays
    }
    this.file?.noteFailure(node, this);
  }

  /**
   * @param {Address} address
   * @returns {boolean}
   */
  has(address) {
    return this.order.some((node) => isDeepStrictEqual(address, node.address));
  }

  /**
   * Changes the configured addresses. A new one comes next. Then old and new ones alternate, because either kind may
   * all be silent.
   * @param {Address[]} addresses
   */
  replace(addresses) {
    const kept = this.order.filter(({ address }) => isAmong(address, addresses));
    const added = addresses.filter((address) => !this.has(address));
    this.order.filter((node) => !kept.includes(node)).forEach(({ address }) => this.resolvedAt.delete(address));
    this.newNodes(added).forEach((node, i) => kept.splice(2 * i, 0, node));
    this.order = kept;
    if (added.length > 0) {
      this.hasResolvedAhead = false;
      this.resolveAhead();
    }
  }

  /**
   * Resolves all names in the background, once. A renewal that moves on to another node then needs no lookup, which
   * would wait for Node's thread pool, and the application may occupy that.
   */
  resolveAhead() {
    if (!this.hasResolvedAhead) {
      this.hasResolvedAhead = true;
      this.order.filter(({ ip }) => ip === "").forEach(({ address }) => this.resolve(address));
    }
  }

  /**
   * Updates the nodes of an address. Callers share one lookup, because a slow one occupies a thread of Node's pool.
   * @param {Address} address
   * @returns {Promise<Error | null>} never rejects
   */
  resolve(address) {
    let result = this.openLookups.get(address);
    if (!result) {
      result = this.lookUp(address).then(() => null, (error) => error).finally(() => this.openLookups.delete(address));
      this.openLookups.set(address, result);
    }
    return result;
  }

  /**
   * @private
   * @param {Address} address
   */
  async lookUp(address) {
    /** @type {{address: string}[]} */
    const found = await new Promise((resolve, reject) => {
      this.lookup(address.hostname, { all: true }, (error, all) => (error ? reject(error) : resolve(all)));
    });
    // Many resolvers give all clients the same order. Only the family that comes first is a choice of theirs.
    const isOfOtherFamily = (/** @type {string} */ ip) => Number(net.isIPv6(ip) !== net.isIPv6(found[0].address));
    const ips = shuffled([...new Set(found.map((entry) => entry.address))]);
    ips.sort((a, b) => isOfOtherFamily(a) - isOfOtherFamily(b));
    if (ips.length === 0) {
      throw new Error(`${address.hostname} has no IP address`);
    }
    // Nodes keep their identity and their place, because open requests refer to them.
    const known = this.order.filter((node) => node.address === address);
    if (known.length === 0) {
      throw new Error(`${address.label} has been taken out of the addresses`);
    }
    known[0].ip = known[0].ip || ips[0];
    const added = ips.filter((ip) => !known.some((node) => node.ip === ip)).map((ip) => ({ address, ip }));
    this.order = [...this.order.filter((node) => node.address !== address || ips.includes(node.ip)), ...added];
    this.resolvedAt.set(address, now());
  }
}

/** @type {import("../lockd").Lookup} */
function refuseLookup(hostname) {
  throw new Error(`only the option lookup may resolve ${hostname}, and it is in another thread`);
}

/**
 * @param {Address} address
 * @param {Address[]} addresses
 * @returns {boolean}
 */
function isAmong(address, addresses) {
  return addresses.some((other) => isDeepStrictEqual(address, other));
}

/**
 * @template T
 * @param {T[]} items
 * @returns {T[]}
 */
function shuffled(items) {
  return items.map((item) => ({ item, rank: Math.random() })).sort((a, b) => a.rank - b.rank).map(({ item }) => item);
}

/**
 * @param {Node} node
 * @returns {string}
 */
function describeNode({ address, ip }) {
  return ip === "" || ip === address.hostname ? address.label : `${address.label} (${ip})`;
}

module.exports = { NodeList, describeNode, isAmong };
