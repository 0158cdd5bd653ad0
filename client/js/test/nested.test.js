"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { ClientClosedError, LockHeldError, LockLostError } = require("..");
const {
  aborted, enter, forceRelease, isFree, newClient, newName, newWarnedClient, reportsOf, runProgram, startProxy, until,
  untilQueued,
} = require("./helpers");

const REENTRANT = { reentrant: true };
const SHARED = { mode: "shared" };
const tokenOf = (lock) => lock && lock.token;

test("a shared call has its own grant, and borrows only if a writer waits", async (t) => {
  const [[client, warnings], writer, name, other] = [newWarnedClient(t), newClient(t), newName(), newName()];
  const outer = await enter(client, name, SHARED);
  const inner = (names, options) => {
    return outer.inside(() => client.request(names, { ...SHARED, ...options }, (lock) => lock.tokens));
  };
  assert.ok((await inner(name))[0] > outer.lock.token);
  assert.deepEqual(await inner(name, REENTRANT), [outer.lock.token]);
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
  const reading = outer.inside(() => client.request([name, other], { ...SHARED, ...REENTRANT }, tokenOf));
  await untilQueued(writer, other, 2);
  await outer.release();
  assert.ok(await writing < await reading);
  await until(async () => await isFree(writer, name) && isFree(writer, other));
});

test("a loop of borrowers lets the event loop run", async (t) => {
  const [client, name] = [newClient(t), newName()];
  await client.request(name, async () => {
    let hasRun = false;
    setImmediate(() => (hasRun = true));
    await client.request(name, REENTRANT, Boolean);
    assert.ok(hasRun);
  });
});

test("a reentrant call sends no request, at any depth", async (t) => {
  let requests = 0;
  const client = newClient(t, { addrs: await startProxy(t, () => void requests++) });
  const [name, lock] = [newName(), newName().split("/")[1]];
  const descend = (depth) => client.request(name, REENTRANT, () => {
    return depth > 0 ? descend(depth - 1) : client.request(`default/${lock}`, REENTRANT, tokenOf);
  });
  await client.request(lock, (outer) => client.request(name, async () => {
    const before = requests;
    assert.equal(await descend(40), outer.token);
    assert.equal(requests, before);
  }));
});

test("turns are taken in order, and obey each limit of the wait", async (t) => {
  const [client, name] = [newClient(t), newName()];
  await client.request(name, async () => {
    const first = await client.acquire(name, REENTRANT);
    const [order, stop] = [[], new AbortController()];
    const cancelled = client.request(name, { ...REENTRANT, signal: stop.signal }, assert.fail);
    const calls = Array.from({ length: 5000 }, (_, i) => client.request(name, REENTRANT, () => order.push(i)));
    assert.equal(await client.request(name, { ...REENTRANT, ifAvailable: true }, tokenOf), null);
    assert.equal(await client.acquire(name, { ...REENTRANT, ...SHARED, ifAvailable: true }), null);
    await assert.rejects(client.request(name, { ...REENTRANT, waitMs: 20 }, assert.fail), LockHeldError);
    stop.abort();
    await assert.rejects(cancelled, { name: "AbortError" });
    assert.deepEqual(order, []);
    await Promise.all([first.release(), ...calls]);
    assert.ok(first.signal.aborted && order.length === 5000 && order.every((call, place) => call === place));
    const late = client.request(name, { ...REENTRANT, signal: stop.signal }, assert.fail);
    await assert.rejects(late, { name: "AbortError" });
    assert.ok(await client.request(name, { ...REENTRANT, ifAvailable: true }, tokenOf));
  });
});

test("several names are lent together, and their waiter does not block the call that it waits for", async (t) => {
  const [client, a, b] = [newClient(t), newName(), newName()];
  await client.request([a, b], async (outer) => {
    const first = await enter(client, a, REENTRANT);
    const both = client.request([b, a], REENTRANT, (lock) => lock.tokens);
    const tryB = () => client.request(b, { ...REENTRANT, ifAvailable: true }, tokenOf);
    assert.equal(await tryB(), null);
    assert.equal(await first.inside(tryB), outer.tokens[1]);
    await first.release();
    assert.deepEqual(await both, [...outer.tokens].reverse());
  });
});

test("an upgrade and a partial overlap fail immediately", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const refused = (names, options, message) => {
    const call = client.request(names, { ...REENTRANT, ...options }, assert.fail);
    return assert.rejects(call, { name: "LockdError", message });
  };
  await client.request(name, SHARED, () => refused(name, { ifAvailable: true }, /cannot upgrade/));
  await client.request(name, async () => {
    await client.request(name, { ...SHARED, ...REENTRANT }, () => refused(name, {}, /cannot upgrade/));
    await refused([name, newName()], {}, /further names/);
    await refused([name, newName()], SHARED, /further names/);
  });
});

test("some calls never borrow, and some locks never lend", async (t) => {
  const [client, other, name] = [newClient(t), newClient(t), newName()];
  const attempt = (by, options) => by.request(name, { ...REENTRANT, ifAvailable: true, ...options }, tokenOf);
  await client.request(name, async () => {
    for (const options of [{ reentrant: false }, { limit: 1 }, { any: true }, { holdMs: 1 }, { supersede: true }]) {
      assert.equal(await attempt(client, options), null, JSON.stringify(options));
    }
    assert.equal(await attempt(other), null);
  });
  assert.equal(await client.request(name, { limit: 2 }, () => attempt(client)), null);
  const held = await client.acquire(name);
  assert.equal(await attempt(client), null);
  await held.release();
  await client.runJob(name, { holdMs: 1 }, async (lock) => assert.equal(await attempt(client), lock.token));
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
  await Promise.all(await client.request(name, () => [other.request(name, REENTRANT, Boolean)]));
  for (const list of [warnings, otherWarnings]) {
    assert.match(list.join("\n"), new RegExp(`^lock ${name}: [^\n]*wait for itself[^\n]*$`));
  }
});

test("a borrower outlasts its lender, whose report is sent, and still lends", async (t) => {
  let keepalives = 0;
  const addrs = await startProxy(t, ({ url }) => void (keepalives += url.endsWith("/keepalive") ? 1 : 0));
  const [client, name] = [newClient(t, { addrs, ttlMs: 6000, onWarning() {} }), newName()];
  const outer = await enter(client, name);
  const borrower = await outer.inside(() => enter(client, name, REENTRANT));
  const second = outer.inside(() => client.request(name, REENTRANT, tokenOf));
  outer.lock.report(1, "outer");
  borrower.lock.report(2, "inner");
  await outer.release();
  await untilQueued(client, name, 1);
  const attempt = () => client.request(name, { ...REENTRANT, ifAvailable: true }, tokenOf);
  assert.deepEqual([await borrower.inside(attempt), await outer.inside(attempt)], [outer.lock.token, null]);
  const before = keepalives;
  await until(() => keepalives >= before + 2);
  assert.deepEqual([outer.lock.signal.aborted, borrower.lock.signal.aborted], [true, false]);
  await borrower.release();
  assert.ok(await second > outer.lock.token);
  assert.deepEqual(await reportsOf(name), [[1, "outer"]]);
});

test("a loss reaches all borrowers, and those who wait for their turn", async (t) => {
  const [client, name] = [newClient(t, { ttlMs: 6000 }), newName()];
  await assert.rejects(client.request(name, async () => {
    const child = await enter(client, name, REENTRANT);
    const grandchild = await child.inside(() => client.acquire(name, REENTRANT));
    const waiter = assert.rejects(client.request(name, REENTRANT, assert.fail), LockLostError);
    await forceRelease(name);
    await assert.rejects(child.done, LockLostError);
    await assert.rejects(grandchild.release(), LockLostError);
    assert.ok(grandchild.signal.reason instanceof LockLostError);
    await waiter;
  }), (error) => error instanceof LockLostError && error.cause === undefined);
});

test("a borrower learns of a loss after its lender has ended", async (t) => {
  const client = newClient(t, { ttlMs: 6000 });
  for (const awaitsKeepalive of [true, false]) {
    const name = newName();
    const borrower = await client.request(name, () => enter(client, name, REENTRANT));
    await forceRelease(name);
    await assert.rejects(awaitsKeepalive ? borrower.done : borrower.release(), LockLostError);
  }
});

test("a borrower's signal reports the loss while the event loop is blocked", async () => {
  const output = await runProgram(`
    const client = new Client({ ttlMs: 600000 });
    const lock = await client.request("${newName()}", (inside) => client.acquire(inside.name, { inside }));
    const os = require("node:os");
    const { uptime } = os;
    const before = lock.signal.aborted;
    os.uptime = () => uptime() + 600;
    console.log(before, lock.signal.reason.code);`);
  assert.equal(output, "false lock_lost");
});

test("close stops borrowers, cancels their waits, and releases after them", async (t) => {
  const [client, observer, name] = [newClient(t), newClient(t), newName()];
  const outer = await enter(client, name);
  let hasBegun = false;
  const borrowing = outer.inside(() => client.request(name, REENTRANT, async ({ signal }) => {
    hasBegun = true;
    await aborted(signal);
    await outer.done;
    return [signal.reason instanceof ClientClosedError, await isFree(observer, name)];
  }));
  const waiting = assert.rejects(outer.inside(() => client.request(name, REENTRANT, assert.fail)), ClientClosedError);
  await until(() => hasBegun);
  await Promise.all([client.close(), waiting]);
  assert.ok(await isFree(observer, name));
  assert.deepEqual(await borrowing, [true, false]);
});
