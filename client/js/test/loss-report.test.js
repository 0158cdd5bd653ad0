"use strict";

// The work must learn of a loss whatever else goes wrong.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const os = require("node:os");
const { test } = require("node:test");
const { LockLostError } = require("..");
const { holders } = require("../src/lock");
const { enter, forceRelease, newClient, newName, newWarnedClient, untilQueued } = require("./helpers");

const QUICK = { ttlMs: 3000 };
const grantOf = (lock) => holders.get(lock);

test("no listener sees a signal of the lost grant that has not aborted", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const outer = await enter(client, name, { mode: "shared" });
  newClient(t).request(name, Boolean).catch(() => {});
  await untilQueued(client, name, 1);
  outer.done.catch(() => {});
  const borrow = () => outer.inside(() => client.acquire(name, { mode: "shared" }));
  const signals = [outer.lock, await borrow(), await borrow()].map((lock) => lock.signal);
  const seen = [];
  signals.forEach((signal) => signal.addEventListener("abort", () => seen.push(signals.every((s) => s.aborted))));
  grantOf(outer.lock).lose("a test", false);
  assert.deepEqual(seen, [true, true, true]);
});

test("a report that an error has interrupted is completed", async (t) => {
  const lock = await newClient(t).acquire(newName());
  const [grant, told] = [grantOf(lock), once(lock.signal, "abort")];
  t.mock.method(grant, "reportLoss", () => assert.fail(new RangeError("stack overflow")), { times: 1 });
  assert.throws(() => grant.lose("a test", false), RangeError);
  await told;
  assert.ok(lock.signal.reason instanceof LockLostError);
});

test("renewals and the report of a loss outlast errors, also lasting ones of another lock", async (t) => {
  const [client, warnings] = newWarnedClient(t, QUICK);
  const [broken, lock] = [await client.acquire(newName()), await client.acquire(newName())];
  const told = once(lock.signal, "abort");
  await forceRelease(lock.name);
  const fail = () => assert.fail(new Error("broken"));
  const check = t.mock.method(grantOf(broken), "check", fail);
  t.mock.method(os, "uptime", fail, { times: 2 });
  await told;
  check.mock.restore();
  assert.match(warnings.join("\n"), /^.*continues: broken$/);
});
