"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { hold, isFree, newClient, newName } = require("./helpers");

const newDevices = (count) => ((name) => Array.from({ length: count }, (_, i) => `${name}-${i}`))(newName());

test("the lock has only the granted name, and the caller's array stays as it is", async (t) => {
  const client = newClient(t);
  const names = Object.freeze(newDevices(2));
  await hold(client, names[0]);
  const lock = await client.acquire(names, { any: true });
  const resource = names[1].slice(names[1].indexOf("/") + 1);
  assert.deepEqual([lock.name, lock.names, lock.resources, lock.tokens.length], [names[1], [names[1]], [resource], 1]);
  assert.equal(await client.acquire(names, { any: true, ifAvailable: true }), null);
  await lock.release();
  assert.ok(await isFree(client, names[1]));
});

test("a crowd shares a few locks", async (t) => {
  const client = newClient(t);
  const [names, busy, used] = [newDevices(3), new Set(), new Set()];
  await Promise.all(Array.from({ length: 200 }, () => client.request(names, { any: true }, async ({ name }) => {
    assert.ok(!busy.has(name));
    busy.add(name);
    await new Promise(setImmediate);
    busy.delete(name);
    used.add(name);
  })));
  assert.deepEqual([...used].sort(), names);
});

test("any excludes other modes and supersede", async (t) => {
  for (const options of [{ mode: "shared" }, { limit: 2 }, { pool: ["x"] }, { supersede: true }]) {
    await assert.rejects(newClient(t).acquire("a", { any: true, ...options }), /any takes one exclusive lock/);
  }
});
