"use strict";

const http = require("node:http");
const https = require("node:https");
const { now } = require("./clock");

/** @typedef {import("./nodes").Node} Node */

/**
 * An agent with one socket, which it opens again if the node has closed it.
 * @typedef {object} Connection
 * @property {Node} node
 * @property {http.Agent} agent
 * @property {number} usedAt when it was last taken or put back
 * @property {boolean} [isReused] whether its socket has brought a response before the current request
 * @property {boolean} [hasFailed] whether its last response was a 5xx
 * @property {boolean} [hasGatewayError] whether that was a 4xx or 5xx from no node
 * @property {Connection | null} [replaces] an idle one, which is closed once this one has brought a response
 */

/**
 * The connection on which a request is silent, as it was when the request was sent.
 * @typedef {Pick<Connection, "usedAt" | "isReused">} Silence
 */

const MAX_IDLE = 32;
const MAX_GATEWAY_ERRORS = 3;
// The addresses of a DNS name can keep changing.
const MAX_RESERVED = 16;
// The timeout closes an idle socket before a node or a proxy does.
const AGENT_OPTIONS = { keepAlive: true, timeout: 45000, maxSockets: 1 };

/**
 * The connections that no request is using. One for each node is reserved for the requests of holders: waiters may have
 * used up the files of the process, and a blocked event loop may have no time to connect.
 *
 * A holder's connection stays even if its response is overdue: the node may be overloaded, and a new connection would
 * cost it a handshake. The connection may also be dead, like all that have been idle for longer. So none of these is
 * used until the response has come, and they are closed if a second one from that node is overdue.
 *
 * The silence of a new connection says nothing about the others. A full proxy leaves new connections unanswered, and
 * still serves the old ones. So it closes none of them, and makes even those worth a try that may be dead.
 *
 * Behind a balancer, each connection may lead to another node. So one that has brought a 5xx is the last choice. Only
 * a new connection reaches another gateway, so a request tries one after a few errors that come from no node.
 */
class Connections {
  constructor() {
    /** @type {Connection[]} The one that was used last is at the end. */
    this.idle = [];
    /** @type {Map<Node, Connection>} In the order of their last use. */
    this.reserved = new Map();
    /** @type {Map<Node, Connection>} Reused ones whose response is overdue. */
    this.overdue = new Map();
    /** @type {Map<Node, Connection>} New ones whose first response is overdue. */
    this.unanswered = new Map();
    /** @type {Set<Connection>} Overdue ones that say nothing about the others, because the cluster is slow. */
    this.excused = new Set();
    /** @type {WeakMap<Node, number>} Since the last new connection. */
    this.gatewayErrors = new WeakMap();
  }

  /**
   * @param {Node} node
   * @param {boolean} isForHolder
   * @param {Silence} [silence] of the request that this one copies
   * @returns {Connection} for put, or else for discard
   */
  take(node, isForHolder, silence) {
    const old = this.findIdle(node, isForHolder, Boolean(silence && !silence.isReused));
    const mayHaveDiedToo = old && silence?.isReused && old.usedAt <= silence.usedAt;
    const isAtBrokenGateway = old?.hasGatewayError && (this.gatewayErrors.get(node) || 0) >= MAX_GATEWAY_ERRORS;
    if (old && !mayHaveDiedToo && !isAtBrokenGateway) {
      this.removeIdle(old);
      return Object.assign(old, { usedAt: now() });
    }
    this.gatewayErrors.delete(node);
    // A resumed session would keep a client certificate that has been replaced.
    const newTLSAgent = () => new https.Agent({ ...AGENT_OPTIONS, maxCachedSessions: 0 });
    const agent = node.address.isTLS ? newTLSAgent() : new http.Agent(AGENT_OPTIONS);
    return { node, agent, usedAt: now(), replaces: old };
  }

  /**
   * @private
   * @param {Node} node
   * @param {boolean} isForHolder
   * @param {boolean} acceptsDoubtful whether one that may be dead is better than none
   * @returns {Connection | null}
   */
  findIdle(node, isForHolder, acceptsDoubtful) {
    const candidates = this.idle.filter((connection) => connection.node === node);
    const reserved = this.reserved.get(node);
    if (reserved && isForHolder) {
      candidates.push(reserved);
    }
    const working = candidates.filter(({ hasFailed }) => !hasFailed).reverse();
    const failed = candidates.filter(({ hasFailed }) => hasFailed); // the oldest first, so that they take turns
    const isTrusted = (/** @type {Connection} */ connection) => !this.mayBeDead(connection);
    const doubtful = acceptsDoubtful ? [...working, ...failed] : [];
    return working.find(isTrusted) || doubtful[0] || failed.find(isTrusted) || null;
  }

  /**
   * @private
   * @param {Connection} connection
   * @returns {boolean} false if it is not idle
   */
  removeIdle(connection) {
    if (this.reserved.get(connection.node) === connection) {
      return this.reserved.delete(connection.node);
    }
    const i = this.idle.indexOf(connection);
    return i >= 0 && this.idle.splice(i, 1).length > 0;
  }

  /**
   * @param {Connection} connection
   * @param {boolean} isForHolder whether it has served a holder, or brought a grant
   */
  put(connection, isForHolder) {
    if (connection.hasGatewayError) {
      this.gatewayErrors.set(connection.node, (this.gatewayErrors.get(connection.node) || 0) + 1);
      if (connection.replaces?.hasGatewayError) { // it is no better, and an outage must not add connections
        this.discard(connection);
        return;
      }
    }
    this.excused.delete(connection);
    const late = this.lateOnesLike(connection);
    if (late.get(connection.node) === connection) {
      late.delete(connection.node);
    }
    if (connection.replaces && !connection.hasFailed && this.removeIdle(connection.replaces)) {
      connection.replaces.agent.destroy(); // or each slow response would add a connection
    }
    connection.replaces = null;
    connection.usedAt = now();
    const spare = isForHolder ? this.reserved.get(connection.node) : connection;
    if (isForHolder) {
      this.reserved.delete(connection.node);
      this.reserved.set(connection.node, connection);
    }
    if (this.reserved.size > MAX_RESERVED) {
      const [oldest] = this.reserved.values();
      this.reserved.delete(oldest.node);
      oldest.agent.destroy();
    }
    if (spare && this.idle.push(spare) > MAX_IDLE) {
      this.idle.shift()?.agent.destroy();
    }
  }

  /**
   * Keeps the connection of a holder's request whose response nobody awaits any more, until put or discard.
   * @param {Connection} connection
   * @param {http.ClientRequest} request
   * @param {boolean} isExcused whether the request was only overtaken in a slow cluster
   */
  keepOverdue(connection, request, isExcused) {
    request.setTimeout(AGENT_OPTIONS.timeout, () => request.destroy());
    request.socket?.unref();
    if (isExcused) {
      this.excused.add(connection);
      return;
    }
    const late = this.lateOnesLike(connection);
    const earlier = late.get(connection.node);
    if (earlier) {
      this.discard(earlier);
    }
    late.set(connection.node, connection);
  }

  /**
   * @private
   * @param {Connection} connection
   * @returns {Map<Node, Connection>} where it is kept while its response is overdue
   */
  lateOnesLike(connection) {
    return connection.isReused ? this.overdue : this.unanswered;
  }

  /**
   * Closes a connection, and with an overdue one all that may be as dead.
   * @param {Connection} connection
   */
  discard(connection) {
    const { node } = connection;
    connection.agent.destroy();
    this.excused.delete(connection);
    if (this.unanswered.get(node) === connection) {
      this.unanswered.delete(node);
    }
    if (this.overdue.get(node) !== connection) {
      return;
    }
    const isDead = (/** @type {Connection} */ other) => other.node === node && this.mayBeDead(other);
    this.idle.filter(isDead).forEach(({ agent }) => agent.destroy());
    this.idle = this.idle.filter((other) => !isDead(other));
    const reserved = this.reserved.get(node);
    if (reserved && isDead(reserved)) {
      reserved.agent.destroy();
      this.reserved.delete(node);
    }
    this.overdue.delete(node);
  }

  /**
   * @private
   * @param {Connection} connection
   * @returns {boolean}
   */
  mayBeDead({ node, usedAt }) {
    return usedAt <= (this.overdue.get(node)?.usedAt ?? -Infinity);
  }

  closeOverdue() {
    const late = [...this.overdue.values(), ...this.unanswered.values(), ...this.excused];
    late.forEach((connection) => this.discard(connection));
  }

  /** @param {boolean} includesReserved */
  close(includesReserved) {
    this.idle.splice(0).forEach(({ agent }) => agent.destroy());
    if (includesReserved) {
      this.reserved.forEach(({ agent }) => agent.destroy());
      this.reserved.clear();
      this.closeOverdue();
    }
  }
}

module.exports = { Connections };
