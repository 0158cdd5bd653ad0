"use strict";

// Starts and stops the worker thread of heartbeat.js, and carries the messages between the two.

const fs = require("node:fs");
const { MessageChannel, Worker, receiveMessageOnPort } = require("node:worker_threads");
const { now } = require("./clock");
const { clearRealTimeout, setBackgroundTimeout } = require("./real-time");
const workerSource = require("./worker-source");

/** @typedef {import("./heartbeat").Access} Access */
/** @typedef {import("./heartbeat").Heartbeat} Heartbeat */
/** @typedef {import("./heartbeat").Heartbeats} Client */
/** @typedef {import("./heartbeat").Order} Order */
/** @typedef {Order | {clientId: number, access: Access | null} | "pong"} Message To the worker. */

// A start takes tens of milliseconds. So frequent locks share a worker, and do not each repeat a start that has failed.
const IDLE_MS = 10000;
const RESTART_DELAY_MS = 10000;
// V8 aborts the whole process if it cannot reserve address space for a worker, as under "ulimit -v". With this code
// range, a worker takes about 350 MB, mostly for the arenas of malloc.
const CODE_RANGE_MB = 16;
const MIN_FREE_ADDRESS_SPACE = 512 << 20;
// Orders are garbage within seconds, and would otherwise fill a young generation of the default size.
const YOUNG_GENERATION_MB = 1;

/** @type {Standby | null} Serves all clients. */
let current = null;
/** @type {{error: unknown, at: number} | null} */
let lastFailure = null;

/** @returns {number} how many more bytes the process may map, or Infinity if no limit is known */
function freeAddressSpace() {
  if (!fs.existsSync("/proc/self/limits")) {
    return Infinity;
  }
  const limit = /^Max address space +(\d+)/m.exec(fs.readFileSync("/proc/self/limits", "latin1"));
  const usedKB = limit && /^VmSize:\s+(\d+)/m.exec(fs.readFileSync("/proc/self/status", "latin1"));
  return limit && usedKB ? Number(limit[1]) - Number(usedKB[1]) * 1024 : Infinity;
}

/**
 * @param {Access} a
 * @param {Access} b of the same client, whose other members never change
 * @returns {boolean}
 */
function isSameAccess(a, b) {
  const hasSameNodes = a.nodes.length === b.nodes.length
    && a.nodes.every(({ address, ip }, i) => address === b.nodes[i].address && ip === b.nodes[i].ip);
  return hasSameNodes && a.file === b.file && a.token.token === b.token.token && a.tls?.pems === b.tls?.pems;
}

/** The worker thread. It never keeps the process alive. */
class Standby {
  /**
   * Starts the thread if there is none. Throws if that fails, or if the last one has just failed.
   * @returns {Standby}
   */
  static get() {
    if (current) {
      return current;
    }
    if (lastFailure && now() - lastFailure.at < RESTART_DELAY_MS) {
      throw lastFailure.error;
    }
    try {
      current = new Standby();
    } catch (error) {
      lastFailure = { error, at: now() };
      throw error;
    }
    return current;
  }

  /** @private */
  constructor() {
    if (freeAddressSpace() < MIN_FREE_ADDRESS_SPACE) {
      throw new Error("the limit on virtual memory (ulimit -v) leaves too little room");
    }
    /** @type {Map<number, Heartbeat>} Those with an order, by their id. */
    this.heartbeats = new Map();
    /** @type {Map<number, Access>} What the worker has, by client. */
    this.accesses = new Map();
    /** @type {Set<number>} The clients that were served since the last sweep. */
    this.recentClients = new Set();
    /** @type {unknown} Why the worker has failed, if it has. */
    this.failure = undefined;
    /** @type {((error: unknown) => void) | undefined} */
    this.onFailure = undefined;
    // Unlike the worker's own port, this one can be read without the event loop.
    const { port1, port2 } = new MessageChannel();
    this.newsPort = port1;
    // The modules that the application preloads must not run a second time.
    const options = { execArgv: [], env: { ...process.env, NODE_OPTIONS: "" }, stdout: true, stderr: true };
    const resourceLimits = { codeRangeSizeMb: CODE_RANGE_MB, maxYoungGenerationSizeMb: YOUNG_GENERATION_MB };
    // The thread gets its program as text, because it could not load the package's files from a bundle or an archive.
    this.worker = new Worker(workerSource.text, {
      ...options, eval: true, resourceLimits, workerData: port2, transferList: [port2],
    });
    this.worker.on("error", (error) => {
      this.stop();
      lastFailure = { error, at: now() };
      this.failure = error;
      this.onFailure?.(error);
    });
    this.worker.on("message", () => this.post("pong"));
    this.worker.unref();
    this.sweepTimer = setBackgroundTimeout(() => this.sweep(), IDLE_MS, { ref: false });
  }

  /**
   * Makes sure that the worker has a client's current nodes and credentials, which are too large for each order.
   * @param {Client} client
   */
  serve(client) {
    const [access, sent] = [client.access(), this.accesses.get(client.id)];
    if (!sent || !isSameAccess(sent, access)) {
      this.post({ clientId: client.id, access });
      this.accesses.set(client.id, access);
    }
    this.recentClients.add(client.id);
  }

  /**
   * @param {Heartbeat} heartbeat whose client is served
   * @param {Order} order
   */
  send(heartbeat, order) {
    this.post(order);
    this.heartbeats.set(order.id, heartbeat);
  }

  /** Hands each heartbeat its news. */
  deliverNews() {
    for (let next = receiveMessageOnPort(this.newsPort); next; next = receiveMessageOnPort(this.newsPort)) {
      this.heartbeats.get(next.message.id)?.news.push(next.message);
    }
  }

  /**
   * Reports a failure of the worker, now or later. Work that blocks from its start can end before this thread learns
   * of the failure. Only the latest listener is kept, because one warning is enough.
   * @param {(error: unknown) => void} onFailure
   */
  whenFailed(onFailure) {
    this.onFailure = onFailure;
    if (this.failure) {
      onFailure(this.failure);
    }
  }

  /**
   * @private
   * @param {Message} message
   */
  post(message) {
    this.worker.postMessage(message);
  }

  /**
   * Has the worker forget idle clients, and stops it after the last one.
   * @private
   */
  sweep() {
    this.deliverNews();
    this.heartbeats.forEach(({ client }) => this.recentClients.add(client.id));
    for (const clientId of this.accesses.keys()) {
      if (!this.recentClients.has(clientId)) {
        this.accesses.delete(clientId);
        this.post({ clientId, access: null });
      }
    }
    this.recentClients.clear();
    if (this.accesses.size === 0) {
      this.stop();
    } else {
      this.sweepTimer = setBackgroundTimeout(() => this.sweep(), IDLE_MS, { ref: false });
    }
  }

  /** @private */
  stop() {
    clearRealTimeout(this.sweepTimer);
    if (current === this) {
      current = null;
      this.worker.terminate();
    }
  }
}

module.exports = { Standby };
