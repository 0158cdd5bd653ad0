"use strict";

// The worker thread of heartbeat.js. It renews copies of the grants with the client's own Renewer, so it batches,
// retries and fails over in the same way. The thread runs the copy of these modules in worker-source.js, which
// "go generate ./client/js" writes.

const { parentPort, workerData: newsPort } = require("node:worker_threads");
const { AddressFile } = require("./address-file");
const { now, shiftFrom } = require("./clock");
const { ClusterCheck } = require("./cluster");
const { tlsSourceOf, tokenSourceOf } = require("./credentials");
const { Crowd } = require("./crowd");
const { Grant } = require("./grant");
const { NodeList } = require("./nodes");
const { Renewer, ttlClassOf } = require("./renewer");
const { SharedTimes } = require("./shared-times");
const { Transport } = require("./transport");

/** @typedef {import("./heartbeat").Access} Access */
/** @typedef {import("./heartbeat").Order} Order */

// After this share of the TTL, a renewal counts as late, and an event loop that has not responded as blocked.
const PATIENCE_SHARE = 1 / 30;
// Timers stand still while the machine sleeps, and orders end without a message.
const MAX_STEP_INTERVAL_MS = 1000;
// For so long, orders pile up unread. Even with the shortest TTL, the first renewal is due later.
const MAX_NAP_MS = 100;

/** @type {Map<number, Access>} By client. */
const accesses = new Map();
/** @type {Map<number, Watch>} By order. */
const watches = new Map();
/** @type {Map<number, Deputy>} By client, while some of its grants are renewed here. */
const deputies = new Map();
/** When the ping was sent that the event loop has yet to respond to. */
let pingedAt = Infinity;
let stepAt = Infinity;
/** @type {NodeJS.Timeout | undefined} */
let stepTimer;
let isNapPlanned = false;
const neverNotified = new Int32Array(new SharedArrayBuffer(4));

/** @param {import("./heartbeat").News} news */
function postNews(news) {
  newsPort.postMessage(news);
}

/** The client's own renewals meet the same problems with files and nodes, and report them. */
function leaveToClient() {}

/** One order. Its times are on this thread's clock. */
class Watch {
  /**
   * @param {Order} order
   * @param {SharedTimes} times
   */
  constructor(order, times) {
    this.order = order;
    this.times = times;
    // Both clocks count a later sleep of the machine, so the shift stays. Offsets that were read after the sleep would
    // add it to a deadline from before it.
    this.shift = shiftFrom(order.offset);
    this.patienceMs = order.ttlMs * PATIENCE_SHARE;
    /** @type {GrantCopy | null} While the grant is renewed here. */
    this.copy = null;
  }

  get lateAt() {
    return this.times.renewAt + this.shift + this.patienceMs;
  }

  /** Whether the grant is neither over, nor renewed in time by its own thread. */
  isLate(/** @type {number} */ time) {
    return watches.get(this.order.id) === this && !this.times.hasEnded && time >= this.lateAt;
  }

  /**
   * @param {number} time
   * @returns {number} when it needs the next step
   */
  step(time) {
    if (this.times.hasEnded) {
      watches.delete(this.order.id);
      return Infinity;
    }
    if (!this.isLate(time)) {
      return this.lateAt;
    }
    if (!this.copy && time - pingedAt >= this.patienceMs) {
      this.copy = new GrantCopy(this);
      deputyOf(this.order.clientId).add(this.copy);
    } else if (!this.copy && pingedAt === Infinity) {
      pingedAt = time;
      parentPort?.postMessage("ping");
    }
    return time + this.patienceMs;
  }
}

/** Stands for a grant in a Renewer, and passes on what happens to it. */
class GrantCopy extends Grant {
  /** @param {Watch} watch */
  constructor(watch) {
    const { lease, namespace, ttlMs, stopMarginMs, hasLongTTL, promiseMs } = watch.order;
    const locks = [{ namespace, lock: "" }]; // a keepalive names only the lease
    const unused = { names: [], owner: "", holdMs: 0, waitMs: 0, maxOutageMs: 0 };
    super({ ...unused, mode: "exclusive", locks, ttlMs, stopMarginMs }, lease, []);
    this.watch = watch;
    this.hasLongTTL = hasLongTTL;
    this.promiseMs = promiseMs;
    this.shortenAt = now();
    this.deadline = watch.times.deadline + watch.shift;
  }

  /**
   * It also returns false once the grant's own thread has taken over, so that the Renewer drops this copy.
   * @param {number} time
   * @returns {boolean}
   */
  check(time) {
    const { watch } = this;
    if (watch.copy === this && !watch.isLate(time)) {
      watch.copy = null;
    }
    this.deadline = Math.max(this.deadline, watch.times.deadline + watch.shift);
    return watch.copy === this && super.check(time);
  }

  /**
   * @param {number} sentAt
   * @param {import("./grant").Validity} validity
   */
  extend(sentAt, validity) {
    super.extend(sentAt, validity);
    const { order, times, shift } = this.watch;
    times.workerDeadline = this.deadline - shift;
    if (this.lease !== order.lease) {
      postNews({ id: order.id, lease: { old: order.lease, new: this.lease } });
      order.lease = this.lease;
    }
  }

  /**
   * @param {string} reason
   * @param {boolean} isLeaseGone
   * @param {boolean} [isEarly]
   */
  lose(reason, isLeaseGone, isEarly = false) {
    const { id } = this.watch.order;
    super.lose(reason, isLeaseGone, isEarly);
    watches.delete(id);
    postNews({ id, loss: { reason, isLeaseGone, isEarly } });
  }
}

/** Renews grants in place of one client. */
class Deputy {
  /** @param {Access} access */
  constructor(access) {
    const file = access.file ? new AddressFile(access.file, leaveToClient) : null;
    this.transport = new Transport(
      NodeList.copyOf(access.nodes, access.hasCustomLookup, file),
      tokenSourceOf(access.token, leaveToClient),
      tlsSourceOf(access.tls, leaveToClient),
      new ClusterCheck(access.clusterId, leaveToClient),
      new Crowd(true),
    );
    /** @type {Map<number, Renewer>} */
    this.renewers = new Map();
  }

  /** @param {GrantCopy} copy */
  add(copy) {
    const ttlClass = ttlClassOf(copy.want.ttlMs);
    const warn = (/** @type {Error} */ { message }) => postNews({ id: copy.watch.order.id, warning: message });
    const renewer = this.renewers.get(ttlClass) || new Renewer(this.transport, ttlClass, warn);
    this.renewers.set(ttlClass, renewer);
    renewer.add(copy);
  }

  get isIdle() {
    return [...this.renewers.values()].every((renewer) => renewer.grants.size === 0);
  }
}

/**
 * @param {number} clientId
 * @returns {Deputy}
 */
function deputyOf(clientId) {
  const deputy = deputies.get(clientId) || new Deputy(/** @type {Access} */ (accesses.get(clientId)));
  deputies.set(clientId, deputy);
  return deputy;
}

function step() {
  stepAt = Infinity;
  // The next deputy starts from the client's latest knowledge of which nodes work.
  for (const [clientId, deputy] of deputies) {
    if (deputy.isIdle) {
      deputy.transport.close();
      deputies.delete(clientId);
    }
  }
  const time = now();
  let next = Infinity;
  for (const watch of watches.values()) {
    next = Math.min(next, watch.step(time));
  }
  if (watches.size > 0 || deputies.size > 0) {
    stepBy(next);
  }
}

/** @param {number} time by which step must run */
function stepBy(time) {
  if (time < stepAt || stepAt === Infinity) {
    const current = now();
    clearTimeout(stepTimer);
    stepAt = Math.min(time, current + MAX_STEP_INTERVAL_MS);
    stepTimer = setTimeout(step, Math.max(Math.ceil(stepAt - current), 0));
  }
}

/** Blocks this thread unless it has work, because waking it for each short lock would cost more than the order. */
function nap() {
  isNapPlanned = false;
  if (deputies.size === 0 && pingedAt === Infinity) {
    Atomics.wait(neverNotified, 0, 0, Math.min(stepAt - now(), MAX_NAP_MS));
  }
}

/** @param {Order} order */
function handleOrder(order) {
  const times = new SharedTimes(order.times);
  if (!times.hasEnded) {
    const watch = new Watch(order, times);
    watches.set(order.id, watch);
    stepBy(watch.lateAt);
  }
  if (!isNapPlanned) {
    isNapPlanned = true;
    setImmediate(nap);
  }
}

/** @param {import("./standby").Message} message */
function handleMessage(message) {
  if (message === "pong") {
    pingedAt = Infinity;
  } else if ("id" in message) {
    handleOrder(message);
  } else if (message.access) {
    accesses.set(message.clientId, message.access);
  } else {
    accesses.delete(message.clientId);
  }
}

parentPort?.on("message", handleMessage);
