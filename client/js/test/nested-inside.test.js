"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { setImmediate: nextTurn } = require("node:timers/promises");
const { LockHeldError, LockLostError } = require("..");
const { Block, blockOf } = require("../src/block");
const { enter, isFree, newClient, newName, newWarnedClient, startProxy, untilQueued } = require("./helpers");

const SHARED = { mode: "shared" };
const tokenOf = (lock) => lock && lock.token;
const attempt = (client, name, options) => client.request(name, { ...options, ifAvailable: true }, tokenOf);

for (const option of ["inside", "reentrant"]) {
  test(`parallel calls with ${option} take turns, and one helper serves callers without the lock`, async (t) => {
    const [[client, warnings], name, events] = [newWarnedClient(t), newName(), []];
    const addRow = (row, outer) => client.request(name, { [option]: option === "reentrant" || outer }, async (lock) => {
      events.push(row);
      await nextTurn();
      events.push(row);
      return lock.token;
    });
    const [token, ...tokens] = await client.request(name, (outer) => {
      return Promise.all([outer.token, addRow("north", outer), addRow("south", outer)]);
    });
    assert.deepEqual([tokens, events], [[token, token], ["north", "north", "south", "south"]]);
    assert.ok(await addRow("west") > token);
    const deprecation = /^lock .* deprecated, .*unrelated.*; pass the lock to your helpers .*$/;
    assert.match(warnings.join("\n"), option === "inside" ? /^$/ : deprecation);
    assert.doesNotMatch(warnings.join(), /wait for itself/);
  });
}

test("inside takes a lock or nothing, and excludes reentrant", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const lock = await client.acquire(name);
  for (const inside of [name, true, {}, { ...lock }, Promise.resolve(lock)]) {
    await assert.rejects(attempt(client, name, { inside }), { name: "TypeError", message: /inside must be a lock/ });
  }
  for (const inside of [lock, null, undefined]) {
    await assert.rejects(client.acquire(name, { inside, reentrant: true }), { name: "TypeError", message: /exclude/ });
  }
  assert.equal(await attempt(client, name, { inside: lock, reentrant: false }), lock.token);
  assert.equal(await attempt(client, name, { inside: null }), null);
  const [released, next] = [lock.release(), client.request(name, { inside: lock }, tokenOf)];
  await released;
  assert.ok(await next > lock.token);
});

test("an exclusive lock is lent by the named blocks, whatever the context says", async (t) => {
  const [[client, warnings], other, name] = [newWarnedClient(t), newClient(t), newName()];
  const outer = await enter(client, name);
  const stranger = await outer.inside(() => enter(client, newName()));
  for (const inside of [undefined, stranger.lock]) {
    assert.equal(await stranger.inside(() => attempt(client, name, { inside })), null);
  }
  const middle = await other.acquire(newName(), { inside: outer.lock, limit: 1 });
  const inner = await client.acquire(newName(), { inside: middle });
  assert.equal(await attempt(client, name, { inside: inner }), outer.lock.token);
  assert.equal(await attempt(other, name, { inside: inner }), null);
  await Promise.all([middle.release(), inner.release()]);
  assert.equal(await attempt(client, name, { inside: inner }), outer.lock.token);
  assert.deepEqual(warnings, []);
});

test("a shared block lends through the context, also to a call that names another lock", async (t) => {
  const [[client, warnings], writer, name] = [newWarnedClient(t), newClient(t), newName()];
  const [outer, inside] = [await enter(client, name, SHARED), await client.acquire(newName())];
  const writing = writer.request(name, Boolean);
  await untilQueued(writer, name, 1);
  assert.equal(await outer.inside(() => attempt(client, name, { ...SHARED, inside })), outer.lock.token);
  assert.equal(await outer.inside(() => attempt(client, name, { ...SHARED, reentrant: true })), outer.lock.token);
  assert.deepEqual(warnings, []);
  await Promise.all([outer.release(), writing]);
});

test("a reader that has borrowed an exclusive lock by name does not lend it to its context", async (t) => {
  const [[client, warnings], name] = [newWarnedClient(t), newName()];
  const inside = await client.acquire(name);
  const reader = await enter(client, name, { ...SHARED, inside });
  assert.equal(await reader.inside(() => attempt(client, name, SHARED)), null);
  assert.equal(await reader.inside(() => attempt(client, name, { ...SHARED, inside })), null);
  assert.equal(await attempt(client, name, { ...SHARED, inside: reader.lock }), inside.token);
  const stranger = reader.inside(() => client.request(name, SHARED, tokenOf));
  await untilQueued(client, name, 1);
  await Promise.all([reader.release(), inside.release()]);
  assert.ok(await stranger > inside.token);
  assert.match(warnings.join("\n"), /^.*wait for itself.*$/);
});

test("a reader that has borrowed an exclusive lock with reentrant lends it to its context", async (t) => {
  const [[client], name] = [newWarnedClient(t), newName()];
  const outer = await enter(client, name);
  const reader = await outer.inside(() => enter(client, name, { ...SHARED, reentrant: true }));
  assert.equal(await reader.inside(() => attempt(client, name, SHARED)), outer.lock.token);
});

test("the warning of a wait at the cluster advises passing the lock, and says why a call cannot borrow", async (t) => {
  const [client, warnings] = newWarnedClient(t);
  const wait = async (name, options) => {
    const caller = new AbortController();
    const rejection = assert.rejects(client.request(name, { ...options, signal: caller.signal }, assert.fail));
    await untilQueued(client, name, 1);
    caller.abort();
    await rejection;
  };
  const foreign = await newClient(t).acquire(newName());
  await wait(foreign.name, { inside: foreign });
  await client.request(newName(), (outer) => client.request(newName(), (inside) => wait(outer.name, { inside })));
  await client.request(newName(), (inside) => wait(inside.name, { inside, holdMs: 1 }));
  const reasons = warnings.map((warning) => warning.match(/another client|itself; pass|never borrows/)?.[0]);
  assert.deepEqual(reasons, ["another client", "itself; pass", "never borrows"]);
  warnings.forEach((warning) => assert.match(warning, /; pass the lock to your helpers/));
});

test("a borrower that names its own lender again waits, and warns once", async (t) => {
  const [[client, warnings], name] = [newWarnedClient(t), newName()];
  const inside = await client.acquire(name);
  const waits = await client.request(name, { inside }, async () => {
    assert.equal(await attempt(client, name, { inside }), null);
    assert.deepEqual(warnings, []);
    await assert.rejects(client.request(name, { inside, waitMs: 1 }, assert.fail), LockHeldError);
    return [client.request(name, { inside }, tokenOf)];
  });
  assert.equal(await waits[0], inside.token);
  assert.match(warnings.join("\n"), /^.*wait for itself; pass the lock to your helpers .*$/);
});

test("a borrower that names the outer lock overtakes the call that waits for it", async (t) => {
  const [client, a, b] = [newClient(t), newName(), newName()];
  const inside = await client.acquire([a, b]);
  const first = await enter(client, a, { inside });
  const both = client.request([a, b], { inside }, Boolean);
  assert.equal(await attempt(client, b, { inside }), null);
  assert.equal(await first.inside(() => attempt(client, b, { inside })), inside.tokens[1]);
  assert.equal(await attempt(client, b, { inside: first.lock }), inside.tokens[1]);
  await Promise.all([first.release(), both]);
});

test("a wait at the cluster lists the leases of named and inherited locks", async (t) => {
  const headers = [];
  const addrs = await startProxy(t, (request) => void headers.push(request.headers["lockd-holding"]));
  const client = newClient(t, { addrs });
  const [named, inherited] = [await client.acquire(newName()), await enter(client, newName())];
  await inherited.inside(() => client.request(newName(), { inside: named }, Boolean));
  const leaseOf = async ({ name }) => (await client.state(name)).holders[0].lease_id;
  assert.deepEqual(headers.filter(Boolean), [`${await leaseOf(inherited.lock)},${await leaseOf(named)}`]);
});

for (const isBorrowing of [false, true]) {
  test(`a loop that passes each ${isBorrowing ? "loan" : "grant"} to its next round keeps no chain`, async (t) => {
    const [client, names] = [newClient(t), [newName(), newName()]];
    let lock = await client.acquire(isBorrowing ? names : newName());
    for (let i = 0; i < 20; i++) {
      const previous = lock;
      lock = await client.acquire(names[i % 2], { inside: previous });
      await (isBorrowing && i === 0 ? null : previous.release());
    }
    let length = 0;
    for (let block = blockOf(lock); block; block = block.outer) {
      length++;
    }
    assert.ok(length <= 4 && !(await isFree(client, lock.name)), `${length} blocks`);
  });
}

test("a chain keeps one lost block for each name", () => {
  let block = null;
  for (const name of ["b", "a", "a", "a"]) {
    const claims = new Map([[name, { name, grant: { check() {} } }]]);
    block = new Block(null, { want: { mode: "exclusive" }, claims, check() {} }, block);
    block.outcome = { loss: new LockLostError(name) };
  }
  assert.deepEqual(block.chain().map(({ outcome }) => outcome.loss.message), ["a", "b"]);
});
