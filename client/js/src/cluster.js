"use strict";

// An address can come to lead to another cluster, which would grant the same locks again and report our leases as
// unknown. A client that knows its cluster's id treats such a node as one that is down. Any other client can only warn.

const { Failure } = require("./failure");
const { describeNode } = require("./nodes");
const { clean, optionOrVariable } = require("./settings");

/** @typedef {import("./nodes").Node} Node */

// Behind a load balancer, the next connection to an address may reach the right cluster.
const MAX_FOREIGN_STREAK = 5;

/** Checks which cluster each response is from. */
class ClusterCheck {
  /**
   * @param {string | undefined} option
   * @param {(problem: string) => void} warn
   */
  constructor(option, warn) {
    /** "" accepts any cluster. */
    this.wanted = parseClusterId(option);
    this.warn = warn;
    /** @type {{id: string, where: string} | null} */
    this.first = null;
    this.hasWarned = false;
    /** Responses since the last one of the wanted cluster. */
    this.foreignStreak = 0;
  }

  /**
   * Returns the failure that replaces a response, or null if the response counts.
   * @param {Node} node
   * @param {string} id that the response names, or ""
   * @param {Failure | null} failure of the response
   * @returns {Failure | null}
   */
  check(node, id, failure) {
    if (this.wanted === "") {
      this.warnOfSecondCluster(node, id);
      return null;
    }
    if (id === this.wanted) {
      this.foreignStreak = 0;
    }
    // Proxies and nodes that are starting know no id. Their errors say nothing about a lock.
    const isInconclusive = failure !== null && (failure.code === "" || failure.status >= 500);
    if (id === this.wanted || (id === "" && isInconclusive)) {
      return null;
    }
    const why = id === ""
      ? "the response names no cluster: a proxy may drop the header Lockd-Cluster"
      : `the node belongs to cluster ${JSON.stringify(id)}`;
    const isRefusal = failure !== null && failure.code === "wrong_cluster";
    const foreign = new Failure(node, 0, { detail: `LOCKD_CLUSTER_ID is ${this.wanted}, but ${why}` }, !isRefusal);
    this.foreignStreak++;
    foreign.isForeign = true;
    foreign.isLasting = this.foreignStreak >= MAX_FOREIGN_STREAK;
    return foreign;
  }

  /**
   * @private
   * @param {Node} node
   * @param {string} id
   */
  warnOfSecondCluster(node, id) {
    if (id === "" || this.hasWarned) {
      return;
    }
    this.first = this.first || { id, where: describeNode(node) };
    if (id !== this.first.id) {
      this.hasWarned = true;
      this.warn(`two clusters have responded, ${JSON.stringify(this.first.id)} at ${this.first.where} and ` +
        `${JSON.stringify(id)} at ${describeNode(node)}; unless one has replaced the other, a lock can have two ` +
        "holders: set LOCKD_CLUSTER_ID to the right one");
    }
  }
}

/**
 * Returns the id as nodes write it, or "". The error leaves out the value, which may be a misplaced secret.
 * @param {string | undefined} option
 * @returns {string}
 */
function parseClusterId(option) {
  const setting = optionOrVariable(option, "clusterId", "LOCKD_CLUSTER_ID");
  if (!setting) {
    return "";
  }
  const id = clean(setting.value);
  if (id !== "" && !/^[A-Za-z2-7]{24}$/.test(id)) {
    const expected = 'the 24 letters and digits that "lockd cluster status" shows';
    throw new TypeError(`${setting.source} is malformed: expected ${expected}`);
  }
  return id.toUpperCase();
}

module.exports = { ClusterCheck };
