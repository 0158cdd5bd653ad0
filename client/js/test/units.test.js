"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { parseAddresses } = require("../src/addresses");
const { newClock } = require("../src/clock");
const { Connections } = require("../src/connections");
const { Grant } = require("../src/grant");
const { NodeList } = require("../src/nodes");
const { WaitPlan } = require("../src/wait-plan");

test("the clock counts sleep, and never goes back with the time of day", () => {
  let [awake, timeOfDay] = [0, 5000];
  const now = newClock(() => awake, () => timeOfDay, true);
  for (const [awakeStep, timeOfDayStep, want] of [
    [1000, 1050, 1000], // a correction
    [10, 59960, 61010], // sleep
    [10, -3600000, 61020],
    [10, 5010, 66030], // sleep after the time of day was set back
  ]) {
    awake += awakeStep;
    timeOfDay += timeOfDayStep;
    assert.equal(now(), want);
  }
});

test("an uptime in whole seconds does not speed the clock up", () => {
  let awake = 0;
  const now = newClock(() => awake, () => Math.floor((awake + 900) / 1000) * 1000, false);
  for (; awake < 60000; awake += 70) {
    assert.ok(now() >= awake && now() <= awake + 1000);
  }
});

test("the deadline counts from sending, only moves forward, and a loss is final", () => {
  const grant = new Grant({ names: ["a/b"], ttlMs: 30000 }, "lease", []);
  grant.extend(1000, { waited_ms: 4000, expires_in_ms: 30000 });
  grant.extend(2000, {});
  assert.deepEqual([grant.check(34219), grant.check(34221)], [true, false]);
  grant.extend(34000, { expires_in_ms: 30000 });
  assert.equal(grant.check(34222), false);
});

test("the requests of a wait overlap, and the last one ends with the wait", () => {
  for (const totalMs of [0, 50, 1000, 1500, 10000, 50000, 75000, 3600000]) {
    const plan = new WaitPlan(0, totalMs, 600000);
    let sentAt = 0;
    for (let next = plan.secondAt(0); !plan.isLast(sentAt); next = plan.successorAt(sentAt, true)) {
      assert.ok(next > sentAt && next < sentAt + plan.requestWaitMs);
      assert.equal(plan.isOver(sentAt, sentAt + plan.requestWaitMs), false);
      sentAt = next;
    }
    assert.equal(sentAt + plan.requestWaitMs, totalMs);
    assert.ok(plan.requestWaitMs <= 50000 && plan.isOver(sentAt, totalMs));
  }
});

test("a wait of a second reaches a second node before it is over", () => {
  for (const totalMs of [500, 999.9, 1000, 1500]) {
    assert.ok(new WaitPlan(0, totalMs, 30000).secondAt(0) <= totalMs / 2);
  }
});

test("lists of addresses may have quotes and spaces", () => {
  for (const text of ["a:1,[::1]:2", ' "a:1, [::1]:2,"\n', "'a:1', '[::1]:2'"]) {
    assert.deepEqual(parseAddresses(text).map(({ hostname, port }) => [hostname, port]), [["a", 1], ["::1", 2]]);
  }
});

test("a name's nodes follow the resolver, and outlast its failures", async () => {
  const [address] = parseAddresses("lockd.test:1");
  let result;
  const nodes = new NodeList([address], (hostname, options, callback) => {
    callback(result instanceof Error ? result : null, Array.from(result, (ip) => ({ address: ip })));
  });
  for (const [found, want] of [
    [new Error("not found"), [""]],
    [["a", "b", "a"], ["a", "b"]],
    [["c", "b"], ["b", "c"]],
    [new Error("not found"), ["b", "c"]],
    [[], ["b", "c"]],
  ]) {
    result = found;
    await nodes.resolve(address);
    assert.deepEqual(nodes.order.map((node) => node.ip).sort(), want);
  }
});

test("clients spread over the addresses of a name, and over a list only if it is shuffled", async () => {
  const lookup = (hostname, options, callback) => callback(null, ["a", "b", "::1"].map((address) => ({ address })));
  for (const [addrs, isShuffled, want] of [
    ["lockd.test:1", false, ["a", "b"]],
    ["10.0.0.1,10.0.0.2", false, ["10.0.0.1"]],
    ["10.0.0.1,10.0.0.2", true, ["10.0.0.1", "10.0.0.2"]],
  ]) {
    const first = new Set();
    for (let i = 0; i < 100; i++) {
      const nodes = new NodeList(parseAddresses(addrs), lookup, isShuffled);
      if (nodes.choose().ip === "") {
        await nodes.resolve(nodes.choose().address);
      }
      first.add(nodes.choose().ip);
    }
    assert.deepEqual([...first].sort(), want);
  }
});

test("connections for holders do not add up while the addresses of a name change", () => {
  const connections = new Connections();
  const renewAt = (node) => {
    const connection = connections.take(node, true);
    connections.put(connection, true);
    return connection;
  };
  const newNode = () => ({ address: { isTLS: false } });
  const inUse = renewAt(newNode());
  for (let i = 0; i < 100; i++) {
    renewAt(newNode());
    assert.equal(renewAt(inUse.node), inUse);
  }
  assert.equal(connections.reserved.size, 16);
});
