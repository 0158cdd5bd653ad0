"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { hold, newClient, newName, startProxy, untilQueued } = require("./helpers");

const slotsOf = ({ slot, slots, resource, resources }) => [slot, slots, resource, resources];

test("several locks list their slots and resources in the order of their names", async (t) => {
  const client = newClient(t);
  const [first, second] = [newName(), newName()].sort().reverse();
  const pool = ["x", "y", "z"];
  await hold(client, first, { pool });
  const got = await client.request([first, second], { pool, permits: 2 }, slotsOf);
  assert.deepEqual(got, [1, [1, 2, 0, 1], "y", ["y", "z", "x", "y"]]);
  const state = await client.state(first);
  assert.deepEqual([state.pool, state.holders[0].slots, state.holders[0].resources], [pool, [0], ["x"]]);
});

test("a request that does not ask has no slot", async (t) => {
  for (const limit of [undefined, 2]) {
    const got = await newClient(t).request(newName(), { limit, slots: false, supersede: false }, slotsOf);
    assert.deepEqual(got, [undefined, [], undefined, []]);
  }
});

test("a change of the caller's array does not reach a retry", async (t) => {
  const pool = ["x"];
  let requests = 0;
  const addrs = await startProxy(t, (request, body, response) => {
    pool[0] = "changed";
    return ++requests === 1 && Boolean(response.writeHead(502).end());
  });
  const [client, name] = [newClient(t), newName()];
  const holder = await hold(client, name, { pool });
  const waiting = newClient(t, { addrs }).request(name, { pool }, (lock) => lock.resource);
  await Promise.race([waiting, untilQueued(client, name, 1)]);
  await holder.release();
  assert.equal(await waiting, "x");
});
