"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { ClientClosedError, LockLostError } = require("..");
const { holders } = require("../src/lock");
const {
  aborted, enter, forceRelease, isFree, newClient, newName, newWarnedClient, reportsOf, startProxy, until,
  untilQueued,
} = require("./helpers");

const SHARED = { mode: "shared" };
const tokenOf = (lock) => lock && lock.token;

/** Enters a shared lock, behind which a writer then waits. */
async function enterBeforeWriter(t, client, name) {
  const [outer, writer] = [await enter(client, name, SHARED), newClient(t)];
  const writing = writer.request(name, tokenOf);
  writing.catch(() => {});
  await untilQueued(writer, name, 1);
  return { ...outer, writing };
}

test("a shared call has its own grant, and borrows only if a writer waits", async (t) => {
  const [[client, warnings], writer, name, other] = [newWarnedClient(t), newClient(t), newName(), newName()];
  const outer = await enter(client, name, SHARED);
  const inner = (names, options) => {
    return outer.inside(() => client.request(names, { ...SHARED, ...options }, (lock) => lock.tokens));
  };
  assert.ok((await inner(name))[0] > outer.lock.token);
  const writing = writer.request(name, Boolean);
  await untilQueued(writer, name, 1);
  assert.deepEqual(await inner(name), [outer.lock.token]);
  assert.deepEqual(await inner(name, { ifAvailable: true }), [outer.lock.token]);

  const both = await outer.inside(() => enter(client, [other, name], SHARED));
  assert.deepEqual(both.lock.tokens, [(await client.state(other)).holders[0].token, outer.lock.token]);
  both.lock.report(3, "mine");
  await both.release();
  assert.deepEqual([await isFree(client, other), await isFree(client, name)], [true, false]);
  await Promise.all([outer.release(), writing]);
  assert.deepEqual([await reportsOf(other), await reportsOf(name), warnings], [[[3, "mine"]], [], []]);
});

test("a call that waits for further names keeps no writer from the enclosing lock", async (t) => {
  const [client, writer, name, other] = [newClient(t), newClient(t), newName(), newName()];
  const outer = await enter(client, name, SHARED);
  const writing = writer.request([name, other], tokenOf);
  await untilQueued(writer, other, 1);
  const reading = outer.inside(() => client.request([name, other], SHARED, tokenOf));
  await untilQueued(writer, other, 2);
  await outer.release();
  assert.ok(await writing < await reading);
  await until(async () => await isFree(writer, name) && isFree(writer, other));
});

for (const isGranted of [true, false]) {
  test(`a lost lender fails a call whose further name is ${isGranted ? "granted" : "refused"}`, async (t) => {
    const [name, other] = [newName(), newName()];
    const addrs = await startProxy(t, ({ url }, body, response) => {
      if (!url.endsWith("/acquire") || !body.includes(other.split("/")[1]) || JSON.parse(body).locks.length > 1) {
        return false;
      }
      holders.get(outer.lock).lose("a test", false);
      return !isGranted && Boolean(response.writeHead(409).end('{"code":"lock_held"}'));
    });
    const client = newClient(t, { addrs });
    const outer = await enterBeforeWriter(t, client, name);
    const options = { ...SHARED, ifAvailable: !isGranted };
    await assert.rejects(outer.inside(() => client.request([name, other], options, tokenOf)), LockLostError);
    assert.ok(await isFree(client, other));
  });
}

test("some calls never borrow, and some locks never lend", async (t) => {
  const [client, other, name] = [newClient(t), newClient(t), newName()];
  const outer = await enterBeforeWriter(t, client, name);
  const attempt = (by, options) => outer.inside(() => by.request(name, { ifAvailable: true, ...options }, tokenOf));
  for (const options of [{}, { any: true }, { ...SHARED, holdMs: 1 }, { ...SHARED, supersede: true }]) {
    assert.equal(await attempt(client, options), null, JSON.stringify(options));
  }
  assert.equal(await attempt(other, SHARED), null);
  await Promise.all([outer.release(), outer.writing]);
  const read = () => client.request(name, { ...SHARED, ifAvailable: true }, tokenOf);
  assert.equal(await client.request(name, read), null);
});

test("a wait for an enclosing lock warns once, and still waits", async (t) => {
  const [[client, warnings], [other, otherWarnings]] = [newWarnedClient(t), newWarnedClient(t)];
  const [name, semaphore] = [newName(), newName()];
  await client.request(semaphore, { limit: 2 }, () => client.request(semaphore, { limit: 2 }, Boolean));
  const waits = await client.request(name, async () => {
    await client.request(name, { ifAvailable: true }, Boolean);
    await client.request([name, newName()], { any: true }, Boolean);
    assert.deepEqual(warnings, []);
    const calls = [client.request(name, Boolean), client.request(name, SHARED, Boolean)];
    await untilQueued(client, name, 2);
    return calls;
  });
  assert.deepEqual(await Promise.all(waits), [true, true]);
  await Promise.all(await client.request(name, () => [other.request(name, Boolean)]));
  for (const list of [warnings, otherWarnings]) {
    assert.match(list.join("\n"), new RegExp(`^lock ${name}: [^\n]*wait for itself[^\n]*$`));
  }
});

test("a borrower outlasts its lender, whose report is sent, and still lends", async (t) => {
  let keepalives = 0;
  const addrs = await startProxy(t, ({ url }) => void (keepalives += url.endsWith("/keepalive") ? 1 : 0));
  const [client, name] = [newClient(t, { addrs, ttlMs: 6000, onWarning() {} }), newName()];
  const outer = await enterBeforeWriter(t, client, name);
  const borrower = await outer.inside(() => enter(client, name, SHARED));
  outer.lock.report(1, "outer");
  borrower.lock.report(2, "inner");
  await outer.release();
  await untilQueued(client, name, 1);
  const attempt = () => client.request(name, { ...SHARED, ifAvailable: true }, tokenOf);
  assert.deepEqual([await borrower.inside(attempt), await outer.inside(attempt)], [outer.lock.token, null]);
  const before = keepalives;
  await until(() => keepalives >= before + 2);
  assert.deepEqual([outer.lock.signal.aborted, borrower.lock.signal.aborted], [true, false]);
  await borrower.release();
  assert.ok(await outer.writing > outer.lock.token);
  assert.deepEqual(await reportsOf(name), [[1, "outer"]]);
});

test("a borrower learns of a loss after its lender has ended", async (t) => {
  const client = newClient(t, { ttlMs: 6000 });
  for (const awaitsKeepalive of [true, false]) {
    const name = newName();
    const outer = await enterBeforeWriter(t, client, name);
    const borrower = await outer.inside(() => enter(client, name, SHARED));
    await outer.release();
    await forceRelease(name);
    await assert.rejects(awaitsKeepalive ? borrower.done : borrower.release(), LockLostError);
  }
});

test("close stops borrowers, and releases after them", async (t) => {
  const [client, observer, name] = [newClient(t), newClient(t), newName()];
  const outer = await enterBeforeWriter(t, client, name);
  let hasBegun = false;
  const borrowing = outer.inside(() => client.request(name, SHARED, async ({ signal }) => {
    hasBegun = true;
    await aborted(signal);
    await outer.done;
    return [signal.reason instanceof ClientClosedError, await isFree(observer, name)];
  }));
  await until(() => hasBegun);
  await Promise.all([client.close(), outer.writing]);
  assert.ok(await isFree(observer, name));
  assert.deepEqual(await borrowing, [true, false]);
});
