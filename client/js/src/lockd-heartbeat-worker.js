"use strict";

// The worker thread of heartbeat.js.

const { parentPort } = require("node:worker_threads");
const { Cancellation } = require("./cancellation");
const { now, threadOffset } = require("./clock");
const { ClusterCheck } = require("./cluster");
const { tlsSourceOf, tokenSourceOf } = require("./credentials");
const { Crowd } = require("./crowd");
const { FailureLog } = require("./failure");
const { NodeList } = require("./nodes");
const { sleep, withTimeout } = require("./signals");
const { Transport } = require("./transport");
const { renewWithTTL } = require("./ttl-keepalive");

/** @typedef {import("./heartbeat").Order} Order */

// The last keepalive is sent this share of the TTL before the end of its order. A job then looks alive until its
// deadline is about as near.
const LAST_CHANCE_SHARE = 1 / 12;

/** @type {Map<number, {clientId: number, stop: Cancellation}>} By job. */
const jobs = new Map();
/** @type {Map<number, Transport>} By client. They are made only when a keepalive is due. */
const transports = new Map();

/** The job's own renewals meet the same problems, and report them. */
function leaveToJob() {}

/**
 * @param {Order} order
 * @returns {Transport}
 */
function transportFor({ clientId, access }) {
  const transport = transports.get(clientId) || new Transport(
    NodeList.copyOf(access.nodes, access.hasCustomLookup),
    tokenSourceOf(access.token, leaveToJob),
    tlsSourceOf(access.tls, leaveToJob),
    new ClusterCheck(access.clusterId, leaveToJob),
    new Crowd(true),
  );
  transports.set(clientId, transport);
  return transport;
}

/**
 * Sends keepalives until the order ends or is replaced, or the lock is gone.
 * @param {Order} order
 * @param {Cancellation} stop
 */
async function carryOut(order, stop) {
  const { terms, terms: { ttlMs } } = order;
  const offset = threadOffset();
  const until = order.until + offset;
  const lastAt = until - ttlMs * LAST_CHANCE_SHARE;
  for (let dueAt = order.firstAt + offset, isLast = false; !isLast;) {
    isLast = dueAt >= lastAt;
    await sleep(Math.max(Math.min(dueAt, lastAt) - now(), 0), stop);
    if (stop.aborted || now() >= until) {
      return;
    }
    dueAt = now() + ttlMs / 3;
    const outcome = await withTimeout(until - now(), stop, (signal) => {
      return renewWithTTL(transportFor(order), terms, ttlMs / 3, signal);
    });
    if (outcome instanceof FailureLog) {
      continue;
    }
    if (outcome.failure?.isEnded) {
      return;
    }
    terms.lease = typeof outcome.body.lease === "string" ? outcome.body.lease : terms.lease;
  }
}

/** @param {import("./heartbeat").Message} message */
function handleMessage({ jobId, order }) {
  const earlier = jobs.get(jobId);
  if (earlier) {
    earlier.stop.abort();
    jobs.delete(jobId);
    // The client runs again, and its later orders know better which nodes work.
    transports.get(earlier.clientId)?.close();
    transports.delete(earlier.clientId);
  }
  if (order) {
    const stop = new Cancellation();
    jobs.set(jobId, { clientId: order.clientId, stop });
    carryOut(order, stop).catch((error) => queueMicrotask(() => {
      throw error; // ends the worker, of which the jobs' clients warn
    }));
  }
}

parentPort?.on("message", handleMessage);
