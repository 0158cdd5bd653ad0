"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { Connections } = require("../src/connections");
const { Pace } = require("../src/pace");
const { isPaced } = require("../src/transport");

/** Each request has the time at which it was sent, its duration, and a status, "silent" or "broken". */
function limitsAfter(requests, at, leftMs = 10000) {
  let time;
  const pace = new Pace(() => time);
  for (const [sentAt, tookMs, end] of requests) {
    time = sentAt + tookMs;
    pace.note(sentAt, Number(end) || 0, end === "silent");
  }
  time = at;
  const { hedgeMs, timeoutMs } = pace.limitsWithin(leftMs);
  return [hedgeMs, timeoutMs];
}

const verySlow = [1000, 2000, 200];

for (const [name, requests, at, want] of [
  ["prompt", [[1000, 250, 200]], 2000, [1000, 3000]],
  ["somewhat slow", [[1000, 300, 409]], 2000, [1200, 3600]],
  ["very slow", [verySlow], 3000, [3000, 6000]],
  ["slow long ago", [verySlow], 18000, [1000, 3000]],
  ["one prompt response", [verySlow, [4000, 0, 200]], 4000, [3000, 6000]],
  ["prompt again", [verySlow, [6000, 0, 200]], 6000, [1000, 3000]],
  ["all nodes are silent", [[1000, 3000, "silent"]], 4000, [3000, 6000]],
  ["one node is silent", [[2000, 0, 200], [1000, 3000, "silent"]], 4000, [1000, 3000]],
  ["an election", [[1000, 2000, 503]], 3000, [1000, 3000]],
  ["a connection has broken", [[1000, 2000, "broken"]], 3000, [1000, 3000]],
]) {
  test(`the pace follows the responses: ${name}`, () => assert.deepEqual(limitsAfter(requests, at), want));
}

test("the limits fit in the time of the caller", () => {
  const limits = [2000, 4000, 7000].map((leftMs) => limitsAfter([verySlow], 3000, leftMs));
  assert.deepEqual(limits, [[1000, 3000], [1000, 3000], [2000, 5000]]);
});

test("waits, watches and keepalives do not set the pace", () => {
  assert.ok(isPaced({ path: "/v1/multilock/acquire", body: { wait: "0ms" } }));
  assert.ok(isPaced({ path: "/v1/multilock/acquire?cancel=true", body: { wait: "100ms" } }));
  assert.ok(isPaced({ path: "/v1/namespaces/a/locks/b" }));
  assert.ok(!isPaced({ path: "/v1/multilock/acquire", body: { wait: "100ms" } }));
  assert.ok(!isPaced({ path: "/v1/namespaces/a/locks/b?index=1&wait=10000ms" }));
  assert.ok(!isPaced({ path: "/v1/leases/keepalive", body: { leases: [] } }));
});

test("a request that is overtaken in a slow cluster condemns no other connection", () => {
  for (const isExcused of [false, true]) {
    const [connections, node] = [new Connections(), { address: {} }];
    const both = [connections.take(node, true), connections.take(node, true)];
    both.forEach((connection) => connections.put(connection, true));
    const overtaken = Object.assign(connections.take(node, true), { isReused: true });
    connections.keepOverdue(overtaken, { setTimeout() {} }, isExcused);
    assert.equal(connections.take(node, true) === both[0], isExcused);
  }
});
