"use strict";

const http = require("node:http");
const https = require("node:https");

/** @typedef {import("./nodes").Node} Node */

/**
 * An agent with one socket, which it opens again if the node has closed it.
 * @typedef {{node: Node, agent: http.Agent}} Connection
 */

const MAX_IDLE = 32;
// The addresses of a DNS name can keep changing.
const MAX_RESERVED = 16;
// The timeout closes an idle socket before a node or a proxy does.
const AGENT_OPTIONS = { keepAlive: true, timeout: 45000, maxSockets: 1 };

/**
 * The connections that no request is using. One for each node is reserved for the requests of holders: waiters may have
 * used up the files of the process, and a blocked event loop may have no time to connect.
 */
class Connections {
  constructor() {
    /** @type {Connection[]} The one that was used last is at the end. */
    this.idle = [];
    /** @type {Map<Node, Connection>} In the order of their last use. */
    this.reserved = new Map();
  }

  /**
   * @param {Node} node
   * @param {boolean} isForHolder
   * @returns {Connection} for put, unless its agent is destroyed
   */
  take(node, isForHolder) {
    const reserved = this.reserved.get(node);
    if (reserved && isForHolder) {
      this.reserved.delete(node);
      return reserved;
    }
    const i = this.idle.map((connection) => connection.node).lastIndexOf(node);
    if (i >= 0) {
      return this.idle.splice(i, 1)[0];
    }
    // A resumed session would keep a client certificate that has been replaced.
    const newTLSAgent = () => new https.Agent({ ...AGENT_OPTIONS, maxCachedSessions: 0 });
    return { node, agent: node.address.isTLS ? newTLSAgent() : new http.Agent(AGENT_OPTIONS) };
  }

  /**
   * @param {Connection} connection
   * @param {boolean} isForHolder whether it has served a holder, or brought a grant
   */
  put(connection, isForHolder) {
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

  /** @param {boolean} includesReserved */
  close(includesReserved) {
    this.idle.splice(0).forEach(({ agent }) => agent.destroy());
    if (includesReserved) {
      this.reserved.forEach(({ agent }) => agent.destroy());
      this.reserved.clear();
    }
  }
}

module.exports = { Connections };
