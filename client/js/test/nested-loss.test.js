"use strict";

// A call that asks to borrow a lost lock must not get a new grant, whose token would pass the fence.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { LockLostError } = require("..");
const {
  aborted, enter, forceRelease, hold, isFree, newClient, newName, runProgram, startProxy, until, untilQueued,
} = require("./helpers");

const QUICK = { ttlMs: 6000, onWarning() {} };
const tokenOf = (lock) => lock.token;

async function lose(lock, name = lock.name) {
  await forceRelease(name);
  await aborted(lock.signal);
}

/** Runs checks in a callback whose lock has been lost. Their failure would be only the cause of the call's error. */
async function inLostBlock(client, names, check) {
  const call = client.request(names, async (lock) => {
    await lose(lock);
    await check(lock);
  });
  await assert.rejects(call, (error) => {
    assert.ifError(error.cause);
    return error instanceof LockLostError;
  });
}

test("inside a lost lock, only the calls that ask to borrow it fail", async (t) => {
  const [client, other, name] = [newClient(t, QUICK), newClient(t, QUICK), newName()];
  let retry, lost;
  await inLostBlock(client, name, async (outer) => {
    const isTheLoss = (error) => error instanceof LockLostError && error.cause === outer.signal.reason &&
      error.message.startsWith(`the enclosing lock ${name} was lost: `);
    for (const options of [{ reentrant: true }, { inside: outer }, { inside: outer, ifAvailable: true }]) {
      await assert.rejects(client.request(name, options, assert.fail), isTheLoss);
      await assert.rejects(client.acquire([newName(), name], options), isTheLoss);
      assert.ok(await client.request(newName(), options, tokenOf));
      assert.ok(await other.request(name, options, tokenOf) > outer.token);
    }
    assert.ok(await client.request(name, { inside: outer, any: true }, tokenOf) > outer.token);
    await client.request(name, async (healthy) => {
      assert.equal(await client.request(name, { reentrant: true }, tokenOf), healthy.token);
    });
    lost = outer;
    retry = await enter(client, newName(), { inside: outer });
  });
  assert.ok(await retry.inside(() => client.request(name, { reentrant: true }, tokenOf)) > lost.token);
  await assert.rejects(client.request(name, { inside: lost }, assert.fail), LockLostError);
  await retry.release();
  await assert.rejects(client.request(name, { inside: retry.lock }, assert.fail), LockLostError);
});

test("a loss that only the release has revealed fails the calls that name the lock", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const lock = await client.acquire(name);
  await forceRelease(name);
  await assert.rejects(lock.release(), LockLostError);
  await assert.rejects(client.request(name, { inside: lock }, assert.fail), LockLostError);
});

test("a nested call checks the deadline of its lender", async () => {
  const output = await runProgram(`
    const client = new Client({ ttlMs: 600000 });
    await client.request("${newName()}", async (inside) => {
      const os = require("node:os");
      const { uptime } = os;
      os.uptime = () => uptime() + 600;
      await client.request(inside.name, { inside, ifAvailable: true }, () => {}).catch(({ code }) => console.log(code));
    }).catch(({ code }) => console.log(code));`);
  assert.equal(output, "lock_lost\nlock_lost");
});

test("a call that waits for its other names fails with its lender's loss, and leaves their queue", async (t) => {
  const [client, writer, name, other] = [newClient(t, QUICK), newClient(t), newName(), newName()];
  await hold(writer, other);
  const outer = await enter(client, name, { mode: "shared" });
  const call = outer.inside(() => client.request([name, other], { mode: "shared", reentrant: true }, assert.fail));
  await untilQueued(writer, other, 1);
  await Promise.all([assert.rejects(call, LockLostError), forceRelease(name)]);
  await untilQueued(writer, other, 0);
});

test("a call releases its other names if its lender's release reveals a loss", async (t) => {
  const [client, writer, name, other] = [newClient(t), newClient(t), newName(), newName()];
  const [blocker, inside] = [await hold(writer, other), await client.acquire(name, { mode: "shared" })];
  const call = assert.rejects(client.request([name, other], { mode: "shared", inside }, assert.fail), LockLostError);
  await untilQueued(writer, other, 1);
  await forceRelease(name);
  await assert.rejects(inside.release(), LockLostError);
  await Promise.all([blocker.release(), call]);
  await until(async () => await isFree(writer, other) && isFree(writer, name));
});

test("a waiter fails when its lender is lost through another of its grants", async (t) => {
  const [client, a, b] = [newClient(t, QUICK), newName(), newName()];
  const second = await client.acquire(b, { inside: await client.acquire(a) });
  const call = client.request([a, b], { inside: second }, async (inside) => {
    await client.acquire(a, { inside });
    await Promise.all([assert.rejects(client.request(a, { inside }, assert.fail), LockLostError), forceRelease(b)]);
  });
  await assert.rejects(call, (error) => error instanceof LockLostError && error.cause === undefined);
});

for (const option of ["inside", "reentrant"]) {
  test(`the calls with ${option} that wait at a block fail if its grant was lost before it ended`, async (t) => {
    const [client, name] = [newClient(t, { onWarning() {} }), newName()];
    const outer = await enter(client, name);
    const options = { [option]: option === "reentrant" || outer.lock };
    const child = await outer.inside(() => hold(client, name, options));
    const waiting = [1, 2].map(() => outer.inside(() => client.request(name, options, assert.fail)));
    await forceRelease(name);
    await outer.release();
    await Promise.all([...waiting, child.done].map((call) => assert.rejects(call, LockLostError)));
    assert.ok(await isFree(client, name));
  });
}

test("a block that has ended normally stays in the chain while its grant may turn out lost", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const outer = await client.acquire(name, { mode: "shared" });
  const child = await client.acquire(name, { mode: "shared", inside: outer });
  const inside = await client.acquire(newName(), { inside: outer });
  await outer.release();
  await forceRelease(name);
  await assert.rejects(client.request(name, { inside }, assert.fail), LockLostError);
  assert.ok(child.signal.reason instanceof LockLostError);
});

/** Takes a lock away, begins its release and delays that, and makes a call that names it, until that has its grant. */
async function outrunRelease(t, options) {
  const seen = { release: null, renewals: 0 };
  const addrs = await startProxy(t, ({ url }, body, response) => {
    seen.renewals += url.endsWith("/keepalive") ? 1 : 0;
    if (url.endsWith("/release") && JSON.parse(body).locks[0].token === inside.token) {
      seen.release = response;
      return seen.respond ? seen.respond() : true;
    }
  });
  const [client, name] = [newClient(t, { addrs, onWarning() {} }), newName()];
  const inside = await client.acquire(name);
  await forceRelease(name);
  const released = inside.release().catch((error) => error);
  const call = client.request(name, { inside, ttlMs: 3000, ...options }, tokenOf).catch((error) => error);
  await until(() => seen.release && seen.renewals > 0);
  const respond = (status, body) => {
    seen.respond = () => Boolean(seen.release.writeHead(status).end(JSON.stringify(body)));
    seen.respond();
    return released;
  };
  return { client, inside, call, respond };
}

test("a call that outruns its lender's release keeps its new grant until the outcome is known", async (t) => {
  const stop = new AbortController();
  const [lost, unconfirmed, cancelled] = await Promise.all([{}, {}, { signal: stop.signal }].map((options) => {
    return outrunRelease(t, options);
  }));
  await lost.respond(404, { code: "lease_not_found" });
  assert.match((await lost.call).message, /^the enclosing lock .* was lost/);
  assert.ok(await isFree(lost.client, lost.inside.name));

  await unconfirmed.respond(403, { code: "forbidden" });
  assert.ok(await unconfirmed.call > unconfirmed.inside.token);

  stop.abort();
  assert.equal(await cancelled.call, stop.signal.reason);
  assert.ok(await isFree(cancelled.client, cancelled.inside.name));
  await cancelled.respond(200, {});
});
