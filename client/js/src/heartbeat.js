"use strict";

// Work may block the event loop for longer than its TTL, as with execSync. Nothing would stop that work when its lock
// expires. So a worker thread stands by for each grant, and renews it while this thread cannot:
//
// - It gets its order before the callback runs, and needs no help from this thread afterwards.
// - It acts only if a renewal is late and the event loop does not respond. So an outage doubles no requests.
// - It publishes its deadline in shared memory, which each check of the grant reads, also in a blocked loop.
// - It dies with the process, so a crashed holder loses its locks.

const { now, threadOffset } = require("./clock");
const { LockdError, messageOf } = require("./errors");
const { SharedTimes } = require("./shared-times");
const { Standby } = require("./standby");

/** @typedef {import("./grant").Grant} Grant */

/**
 * What the worker needs to reach a client's cluster as the client does.
 * @typedef {object} Access
 * @property {import("./nodes").Node[]} nodes
 * @property {boolean} hasCustomLookup
 * @property {import("./address-file").AddressFileState | undefined} file
 * @property {import("./credentials").TokenState} token
 * @property {import("./credentials").TLSState | null} tls
 * @property {string} clusterId
 */

/**
 * It replaces an earlier order with its id, and lasts until its times say that it has ended.
 * @typedef {object} Order
 * @property {number} id
 * @property {number} clientId
 * @property {string} lease
 * @property {string} namespace of the lease
 * @property {number} ttlMs
 * @property {number} [stopMarginMs]
 * @property {boolean} hasLongTTL
 * @property {number} promiseMs
 * @property {SharedArrayBuffer} times see SharedTimes
 * @property {number} offset the threadOffset of the grant's thread when it sent the order
 */

/**
 * What the worker has learned about the grant of an order.
 * @typedef {object} News
 * @property {number} id
 * @property {{old: string, new: string}} [lease] after a rotation of the cluster's key
 * @property {{reason: string, isLeaseGone: boolean, isEarly: boolean}} [loss]
 * @property {string} [warning]
 */

let lastId = 0;

/** The worker's part in the renewal of one grant. */
class Heartbeat {
  /**
   * @param {Heartbeats} client
   * @param {Grant} grant
   */
  constructor(client, grant) {
    this.id = ++lastId;
    this.client = client;
    this.grant = grant;
    /** @type {{standby: Standby, times: SharedTimes, lease: string} | null} */
    this.order = null;
    /** @type {unknown} Why there is no order. */
    this.startError = undefined;
    /** @type {News[]} */
    this.news = [];
    /** From when on the grant would have needed a worker. */
    this.neededAt = Infinity;
  }

  /** Passes the grant's latest renewal on. If the worker has failed, it tries another. */
  publish() {
    const { grant } = this;
    this.warnIfMissed();
    this.neededAt = grant.renewAt + grant.want.ttlMs / 6;
    try {
      const standby = Standby.get();
      standby.serve(this.client);
      if (this.order?.standby === standby && this.order.lease === grant.lease) {
        this.order.times.publish(grant);
      } else {
        this.sendOrder(standby);
      }
      this.startError = undefined;
    } catch (error) {
      this.startError = error;
    }
  }

  /** Applies what the worker has gained or learned. It needs no turn of the event loop. */
  collect() {
    const { grant, order } = this;
    if (!order) {
      return;
    }
    grant.deadline = Math.max(grant.deadline, order.times.workerDeadline);
    order.standby.deliverNews();
    for (const { lease, loss, warning } of this.news.splice(0)) {
      if (lease?.old === grant.lease) {
        grant.lease = lease.new;
      }
      if (loss) {
        grant.lose(loss.reason, loss.isLeaseGone, loss.isEarly);
      }
      if (warning) {
        this.client.warn(new LockdError(warning));
      }
    }
  }

  stop() {
    this.grant.heartbeat = null;
    this.order?.times.end();
    this.order?.standby.heartbeats.delete(this.id);
    this.warnIfMissed();
  }

  /**
   * @private
   * @param {Standby} standby
   */
  sendOrder(standby) {
    const { id, grant, grant: { lease, hasLongTTL, want: { locks: [{ namespace }], ttlMs, stopMarginMs } } } = this;
    const times = this.order?.times || new SharedTimes();
    times.publish(grant);
    standby.send(this, {
      id, clientId: this.client.id, lease, namespace, ttlMs, stopMarginMs, hasLongTTL,
      promiseMs: grant.promiseMs, times: times.buffer, offset: threadOffset(),
    });
    this.order = { standby, times, lease };
  }

  /**
   * Most locks never need the worker, and under cron each warning is a mail.
   * @private
   */
  warnIfMissed() {
    const wasNeeded = this.neededAt < Infinity && now() >= this.neededAt;
    this.neededAt = Infinity;
    if (wasNeeded && this.startError) {
      this.client.warnOnce(this.grant, this.startError);
    } else if (wasNeeded) {
      this.order?.standby.whenFailed((error) => this.client.warnOnce(this.grant, error));
    }
  }
}

/** What the heartbeats of one client share. */
class Heartbeats {
  /**
   * @param {import("./transport").Transport} transport
   * @param {boolean} hasCustomLookup
   * @param {(warning: LockdError) => void} warn
   */
  constructor(transport, hasCustomLookup, warn) {
    this.id = ++lastId;
    this.transport = transport;
    this.hasCustomLookup = hasCustomLookup;
    this.warn = warn;
    this.hasWarned = false;
  }

  /**
   * Has the worker stand by until `grant.heartbeat` is stopped. The work may block immediately.
   * @param {Grant} grant
   */
  start(grant) {
    grant.heartbeat = new Heartbeat(this, grant);
    grant.heartbeat.publish();
  }

  /** @returns {Access} */
  access() {
    const { hasCustomLookup, transport: { nodes, tokens, tls, cluster } } = this;
    const order = nodes.order.map((node) => ({ ...node })); // a lookup changes a node in place
    const file = nodes.file?.state;
    return { nodes: order, hasCustomLookup, file, token: tokens.state(), tls: tls.state(), clusterId: cluster.wanted };
  }

  /**
   * @param {Grant} grant
   * @param {unknown} cause
   */
  warnOnce(grant, cause) {
    if (!this.hasWarned) {
      this.hasWarned = true;
      const problem = "without a worker thread, nothing renews a lock while the event loop is blocked";
      this.warn(new LockdError(`${grant.want.names[0]}: ${problem}; raise ttlMs: ${messageOf(cause)}`, { cause }));
    }
  }
}

module.exports = { Heartbeat, Heartbeats };
