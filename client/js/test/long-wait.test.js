"use strict";

// These tests run the real Acquisition in simulated time, against nodes at which the lock is always held.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const clock = require("../src/clock");
const realTime = require("../src/real-time");

let time = 0;
const timers = new Set();
// These are replaced before the other modules read them.
clock.now = () => time;
realTime.setRealTimeout = (callback, ms) => {
  const timer = { at: time + ms, callback };
  timers.add(timer);
  return timer;
};
realTime.clearRealTimeout = (timer) => timers.delete(timer);

const { Acquisition } = require("../src/acquire");
const { parseAddresses } = require("../src/addresses");
const { Cancellation } = require("../src/cancellation");
const { Crowd } = require("../src/crowd");
const { Failure } = require("../src/failure");
const { NodeList } = require("../src/nodes");
const { Pace } = require("../src/pace");
const { WaitPlan } = require("../src/wait-plan");

const TTLS_MS = [1000, 2000, 3000, 5000, 10000, 20000, 30000, 600000];
const LATENCY_MS = 3;
const CONNECT_TIMEOUT_MS = 3000;
const DURATION_MS = 400000;

/** Runs the simulated timers until a time. */
async function runUntil(end) {
  for (;;) {
    await new Promise(setImmediate);
    const [next] = [...timers].sort((a, b) => a.at - b.at);
    if (!next || next.at > end) {
      timers.clear();
      return;
    }
    timers.delete(next);
    time = next.at;
    next.callback();
  }
}

/**
 * Runs an endless wait, and returns its requests. `faultOf` returns what happens to a request, if it is not queued:
 * "swallowed", "no connection", "reset", or "refused early".
 */
async function simulate({ ttlMs, nodeCount, hasSpare }, faultOf = () => null) {
  time = 0;
  const nodes = new NodeList(parseAddresses(["10.0.0.1", "10.0.0.2", "10.0.0.3"].slice(0, nodeCount)), assert.fail);
  const crowd = new Crowd(true);
  while (!hasSpare && !crowd.spares.isFull("")) {
    crowd.spares.enter("");
  }
  const requests = [];
  const send = (node, { body }, timeoutMs, signal) => new Promise((resolve) => {
    const waitMs = parseInt(body.wait);
    const fault = faultOf(time);
    const [ms, failure] = {
      "null": [waitMs + LATENCY_MS, new Failure(node, 409, { code: "lock_held" })],
      "refused early": [LATENCY_MS, new Failure(node, 409, { code: "lock_held" })],
      "swallowed": [timeoutMs, Object.assign(new Failure(node, 0, {}), { isSilence: true })],
      "no connection": [CONNECT_TIMEOUT_MS + 1, Object.assign(new Failure(node, 0, {}, false), { isSilence: true })],
      "reset": [LATENCY_MS, new Failure(node, 0, {})],
    }[fault];
    const request = { sentAt: time, endsAt: time + ms, waitMs, fault };
    requests.push(request);
    signal.addEventListener("abort", () => (request.endsAt = Math.min(request.endsAt, time)));
    realTime.setRealTimeout(() => {
      if (failure.isRetryable && !signal.aborted) {
        nodes.noteFailure(node);
      }
      resolve({ node, sentAt: request.sentAt, failure, body: {} });
    }, ms);
  });
  const environment = { transport: { nodes, crowd, send, pace: new Pace() }, outages: { noteFailure() {} } };
  const want = { names: ["a/b"], locks: [{ namespace: "a", lock: "b" }], ttlMs, holdMs: 0, waitMs: Infinity };
  const acquisition = new Acquisition(environment, want, new WaitPlan(0, Infinity, ttlMs));
  await Promise.race([acquisition.run(new Cancellation()), runUntil(DURATION_MS)]);
  return requests;
}

function setUps(ttls = TTLS_MS) {
  return ttls.flatMap((ttlMs) => [1, 2, 3].flatMap((nodeCount) => {
    return [false, true].map((hasSpare) => ({ ttlMs, nodeCount, hasSpare }));
  }));
}

function assertKeepsPlace(requests, label) {
  let queuedUntil = 0;
  for (const { sentAt, endsAt } of requests.filter(({ fault }) => !fault)) {
    assert.ok(sentAt <= queuedUntil, `${label}: not in the queue from ${queuedUntil} to ${sentAt}`);
    queuedUntil = Math.max(queuedUntil, endsAt);
  }
  assert.ok(queuedUntil >= DURATION_MS, `${label}: not in the queue after ${queuedUntil}`);
}

/** The second request is exempt: it looks for a node that does not hang. */
function assertObeysFloor(requests, label) {
  for (let i = 2; i < requests.length; i++) {
    assert.ok(requests[i].sentAt - requests[i - 1].sentAt >= 2000, `${label}: a request at ${requests[i].sentAt}`);
  }
}

test("a waiter that dies blocks others for at most two TTLs and five seconds", () => {
  for (const ttlMs of TTLS_MS) {
    for (const totalMs of [4000, 5001, 20000, 60000, Infinity]) {
      for (const supersedes of [false, true]) {
        assert.ok(new WaitPlan(0, totalMs, ttlMs, supersedes).requestWaitMs + ttlMs <= 2 * ttlMs + 5000);
      }
    }
  }
});

test("a long wait keeps its place with few requests", async () => {
  for (const setUp of setUps()) {
    const [requests, label] = [await simulate(setUp), JSON.stringify(setUp)];
    assertKeepsPlace(requests, label);
    assertObeysFloor(requests, label);
    for (const { sentAt } of requests) {
      const open = requests.filter((other) => other.sentAt <= sentAt && sentAt < other.sentAt + other.waitMs);
      assert.ok(open.length <= 3, `${label}: ${open.length} requests at ${sentAt}`);
    }
  }
});

test("early refusals do not speed a long wait up", async () => {
  for (const setUp of setUps([1000, 30000])) {
    assertObeysFloor(await simulate(setUp, () => "refused early"), JSON.stringify(setUp));
  }
});

test("a long wait keeps its place in an interruption of half its TTL, up to ten seconds", async () => {
  for (const faults of [["swallowed"], ["no connection"], ["reset"], ["reset", "swallowed"]]) {
    // With a longer TTL, the plan relies on TCP to deliver a swallowed request.
    const ttls = TTLS_MS.filter((ttlMs) => ttlMs <= 20000 || !faults.includes("swallowed"));
    for (const setUp of setUps(ttls)) {
      const lengthMs = Math.min(setUp.ttlMs / 2, 10000);
      // The interruptions are far apart, and begin at many points of a request's life.
      const periodMs = 3 * Math.min(setUp.ttlMs + 5000, 30000) + 370;
      const requests = await simulate(setUp, (at) => {
        const isInterrupted = at >= periodMs && at % periodMs < lengthMs;
        return isInterrupted ? faults[Math.floor(((at % periodMs) / lengthMs) * faults.length)] : null;
      });
      assertKeepsPlace(requests, JSON.stringify({ ...setUp, faults }));
    }
  }
});
