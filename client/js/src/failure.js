"use strict";

const { LockdError, LockHeldError, SupersededError } = require("./errors");
const { describeLongHolder } = require("./long-lease");
const { describeNode } = require("./nodes");
const { isObject } = require("./settings");

/** @typedef {import("./nodes").Node} Node */
/** @typedef {import("./verdict").Verdict} Verdict */

/**
 * The body of an error response. For other failures it has only a detail.
 * @typedef {object} Problem
 * @property {string} [code]
 * @property {string} [detail]
 * @property {string} [field]
 * @property {number} [retry_after_ms]
 * @property {string} [quota]
 * @property {string} [needs]
 * @property {boolean} [forced]
 * @property {import("../lockd").Holder[]} [holders]
 * @property {number} [holders_count]
 * @property {number} [closed_for_ms]
 * @property {boolean} [reserved]
 * @property {import("../lockd").Successor} [superseded_by]
 * @property {Verdict} [job]
 */

/** @type {WeakMap<LockHeldError, Verdict>} Only runJob uses them, so they are no property of the public class. */
const verdicts = new WeakMap();

/** Why one request to one node did not succeed. */
class Failure {
  /**
   * @param {Node} node
   * @param {number} status 0 if there was no response
   * @param {Problem} problem
   * @param {boolean} [wasSent] false if there was no connection, or another cluster has refused the request
   */
  constructor(node, status, problem, wasSent = true) {
    this.node = node;
    this.status = status;
    this.problem = problem;
    this.wasSent = wasSent;
    this.code = problem.code || "";
    this.detail = problem.detail || this.code;
    this.retryAfterMs = problem.retry_after_ms || 0;
    /** Whether the node has not responded in time. */
    this.isSilence = false;
    /** Whether it is a 401 that the next token from the file may cure. */
    this.hasStaleToken = false;
    /** Whether it replaces a response that is not known to be from the wanted cluster. */
    this.isForeign = false;
    /** Whether so many responses in a row were foreign that retries are useless. */
    this.isLasting = false;
  }

  /** Whether the same request may succeed later or at another node. */
  get isRetryable() {
    const { status, code, problem } = this;
    const isFromProxy = code === "" && (status === 408 || status === 429);
    const isNodeQuota = problem.quota === "caller_rate" || problem.quota === "caller_waits";
    return status === 0 || isFromProxy || isNodeQuota || this.hasStaleToken || (status >= 500 && status !== 501);
  }

  /** Whether the request may have had an effect. */
  get mayBeDone() {
    return this.wasSent && this.isRetryable && this.code !== "unavailable";
  }

  /** Whether the response says that the grant or its lease has ended. */
  get isEnded() {
    return this.code === "lease_not_found" || this.code === "not_holder";
  }

  /**
   * @param {string} action such as "lock jobs/nightly"
   * @returns {LockdError}
   */
  toError(action) {
    if (this.code === "lock_held") {
      const { holders, closed_for_ms: closedForMs, reserved, job } = this.problem;
      const refusal = new LockHeldError(`${action}: ${describeHolders(this.problem)}`, holders, closedForMs, reserved);
      if (isObject(job)) {
        verdicts.set(refusal, job);
      }
      return refusal;
    }
    if (this.code === "superseded") {
      const successor = this.problem.superseded_by;
      const name = successor && (successor.owner || successor.lease_id);
      const by = name ? JSON.stringify(name) : "a newer request";
      const rank = successor?.rank ? `rank ${successor.rank} of ` : "";
      return new SupersededError(`${action}: superseded by ${rank}${by}`, successor);
    }
    const where = this.code === "" ? `${describeNode(this.node)}: ` : "";
    return new LockdError(`${action}: ${where}${this.detail}`, { code: this.code, status: this.status });
  }
}

/**
 * @param {LockHeldError} refusal of a job
 * @returns {Verdict | undefined} undefined if a proxy has dropped the header Lockd-Job
 */
function verdictOf(refusal) {
  return verdicts.get(refusal);
}

/**
 * @param {Problem} problem
 * @returns {string}
 */
function describeHolders({ holders = [], holders_count: count = holders.length, closed_for_ms: closedForMs }) {
  if (holders.length === 0) {
    return closedForMs ? `closed by a lock-delay for ${closedForMs} ms` : "others came first";
  }
  const first = describeLongHolder(holders) || JSON.stringify(holders[0].owner || holders[0].lease_id);
  return count > 1 ? `held by ${first} and ${count - 1} more` : `held by ${first}`;
}

/**
 * The latest failure of each node. The last one alone can mislead: a node that is down would hide that the only other
 * node has an unknown certificate.
 */
class FailureLog {
  constructor() {
    /** @type {Map<Node, Failure>} */
    this.latest = new Map();
    this.mayBeDone = false;
  }

  /** @param {Failure} failure */
  add(failure) {
    this.latest.set(failure.node, failure);
    this.mayBeDone = this.mayBeDone || failure.mayBeDone;
  }

  /**
   * Returns a final failure if the latest response of each node was foreign.
   * @param {Node[]} nodes
   * @returns {Failure | null}
   */
  wrongCluster(nodes) {
    const failures = nodes.map((node) => this.latest.get(node));
    const isLasting = failures.some((failure) => failure && failure.isLasting);
    if (!isLasting || !failures.every((failure) => failure && failure.isForeign)) {
      return null;
    }
    const advice = "check the addresses, or change the id if the cluster was restored";
    const detail = `no address leads to the right cluster${this.explain()}; ${advice}`;
    return new Failure(nodes[0], 421, { code: "wrong_cluster", detail });
  }

  /** @returns {string} "" if there was no failure, or else text that continues a message */
  explain() {
    const texts = [...this.latest.values()].map((failure) => `${describeNode(failure.node)}: ${failure.detail}`);
    return texts.length === 0 ? "" : `: ${texts.join("; ")}`;
  }

  /**
   * @param {string} action
   * @returns {LockdError}
   */
  toError(action) {
    const code = this.mayBeDone ? "outcome_unknown" : "unavailable";
    return new LockdError(`${action}: no node has served the request${this.explain()}`, { code });
  }
}

module.exports = { Failure, FailureLog, verdictOf };
