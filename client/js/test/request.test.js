"use strict";

const assert = require("node:assert/strict");
const { getEventListeners } = require("node:events");
const { test } = require("node:test");
const { setTimeout: delay } = require("node:timers/promises");
const { LockHeldError, LockLostError } = require("..");
const { forceRelease, hold, isFree, newClient, newName, until, untilQueued } = require("./helpers");

test("request returns the callback's result, and releases afterwards", async (t) => {
  const client = newClient(t, { owner: "me" });
  const name = newName();
  const lock = await client.request(name, { metadata: { job: "7" } }, async (granted) => {
    const [holder] = (await client.state(name)).holders;
    assert.deepEqual([holder.owner, holder.token, holder.metadata], ["me", granted.token, { job: "7" }]);
    assert.equal(granted.signal.aborted, false);
    return granted;
  });
  assert.deepEqual([lock.name, lock.mode, lock.tokens], [name, "exclusive", [lock.token]]);
  assert.equal(lock.signal.aborted, true);
  assert.ok(await isFree(client, name));
  assert.ok(await client.request(name, (next) => next.token) > lock.token);
});

test("the callback's error is passed on, and the lock is released", async (t) => {
  const client = newClient(t);
  const name = newName();
  const error = new LockHeldError("from the callback");
  for (const callback of [() => Promise.reject(error), () => { throw error; }]) {
    await assert.rejects(client.request(name, { ifAvailable: true }, callback), (thrown) => thrown === error);
    assert.ok(await isFree(client, name));
  }
});

test("requests of one client exclude each other, in the order of their arrival", async (t) => {
  const client = newClient(t);
  const name = newName();
  const holder = await hold(client, name);
  const events = [];
  const requests = [];
  for (let i = 0; i < 3; i++) {
    requests.push(client.request(name, async () => {
      events.push(i);
      await client.state(name);
      events.push(i);
    }));
    await untilQueued(client, name, i + 1);
  }
  await Promise.all([holder.release(), ...requests]);
  assert.deepEqual(events, [0, 0, 1, 1, 2, 2]);
});

test("shared holders keep out only exclusive ones", async (t) => {
  const client = newClient(t);
  const name = newName();
  await hold(client, name, { mode: "shared" });
  assert.equal(await client.request(name, { mode: "shared", ifAvailable: true }, (lock) => lock.mode), "shared");
  assert.equal(await client.request(name, { ifAvailable: true }, (lock) => lock), null);
});

test("a semaphore counts permits", async (t) => {
  const client = newClient(t);
  const name = newName();
  await hold(client, name, { limit: 3, permits: 2 });
  const gets = (permits) => client.request(name, { limit: 3, permits, ifAvailable: true }, Boolean);
  assert.deepEqual([await gets(2), await gets(undefined)], [false, true]);
  await assert.rejects(client.request(name, { limit: 4 }, assert.fail), { code: "mode_conflict", status: 409 });
});

test("several locks are granted all or none, with tokens in the order of their names", async (t) => {
  const client = newClient(t);
  const [used, fresh] = [`z${newName()}`, newName()];
  const holder = await hold(client, used);
  assert.equal(await client.request([used, fresh], { ifAvailable: true }, (lock) => lock), null);
  assert.ok(await isFree(client, fresh));
  await holder.release();
  await client.request([used, fresh], async ({ names, tokens }) => {
    const states = await Promise.all(names.map((name) => client.state(name)));
    assert.deepEqual(tokens, states.map((state) => state.holders[0].token));
  });
  assert.ok(await isFree(client, used) && await isFree(client, fresh));
});

test("waitMs rejects with the holders", async (t) => {
  const client = newClient(t, { owner: "first" });
  const name = newName();
  await hold(client, name);
  for (const waitMs of [0, 50.5]) {
    await assert.rejects(client.request(name, { waitMs }, assert.fail), (error) => {
      assert.ok(error instanceof LockHeldError);
      assert.deepEqual([error.message, error.holders[0].owner], [`lock ${name}: held by "first"`, "first"]);
      return true;
    });
  }
});

test("signal cancels the wait with its reason", async (t) => {
  const client = newClient(t);
  const name = newName();
  const reason = new Error("enough");
  const isReason = (error) => error === reason;
  await assert.rejects(client.request(name, { signal: AbortSignal.abort(reason) }, assert.fail), isReason);
  assert.equal((await client.state(name)).held, false);

  await hold(client, name);
  const controller = new AbortController();
  const waiting = client.request(name, { signal: controller.signal }, assert.fail);
  await untilQueued(client, name, 1);
  controller.abort(reason);
  await assert.rejects(waiting, isReason);
  await untilQueued(client, name, 0);
});

test("signal has no effect once the callback runs", async (t) => {
  const client = newClient(t);
  const name = newName();
  const controller = new AbortController();
  const result = await client.request(name, { signal: controller.signal }, async (lock) => {
    controller.abort();
    return [await isFree(client, name), lock.signal.aborted];
  });
  assert.deepEqual(result, [false, false]);
});

test("many requests share one listener of a signal, and remove it", async (t) => {
  const client = newClient(t);
  const { signal } = new AbortController();
  const requests = Array.from({ length: 12 }, () => client.request(newName(), { signal }, () => {}));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all(requests);
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("a lock that was taken away just before its release rejects the request", async (t) => {
  const client = newClient(t);
  for (const names of [[newName()], [newName(), newName()]]) {
    await assert.rejects(client.request(names, () => forceRelease(names[0])), LockLostError);
    assert.ok(await isFree(client, names[names.length - 1]));
  }
});

test("after one of several locks is lost, the others stay held until the callback has settled", async (t) => {
  const client = newClient(t, { ttlMs: 9000 });
  const names = [newName(), newName()];
  let wasOtherFree;
  const request = client.request(names, async ({ signal }) => {
    await forceRelease(names[0]);
    await until(() => signal.aborted);
    wasOtherFree = await isFree(client, names[1]);
    await delay(60000, null, { signal });
  });
  await assert.rejects(request, (error) => {
    assert.ok(error instanceof LockLostError);
    assert.match(error.message, /taken away: a test/);
    assert.equal(error.cause.name, "AbortError");
    return true;
  });
  assert.equal(wasOtherFree, false);
  await until(() => isFree(client, names[1]));
});

test("names are text", async (t) => {
  const client = newClient(t);
  for (const lock of ["a/b", "/a//../b", "-", "ü 😀+%2F?#&=", "a:b"]) {
    const state = await client.request(`names/${lock}`, () => client.state(`names/${lock}`));
    assert.deepEqual([state.lock, state.held], [lock, true]);
  }
  assert.equal((await client.state("plain")).namespace, "default");
});

test("an option that would lend a lock is refused, so that the call cannot wait for itself", async (t) => {
  const [client, name] = [newClient(t), newName()];
  await client.request(name, async (lock) => {
    for (const [option, value] of [["inside", lock], ["inside", undefined], ["reentrant", true]]) {
      const refusal = { name: "TypeError", message: new RegExp(`no option ${option};`) };
      await assert.rejects(client.request(name, { [option]: value }, assert.fail), refusal);
      await assert.rejects(client.acquire(name, { [option]: value }), refusal);
      await assert.rejects(client.lead(name, { [option]: value }, assert.fail), refusal);
      await assert.rejects(client.runJob(name, { holdMs: 1000, [option]: value }, assert.fail), refusal);
    }
  });
});

test("bad arguments reject with a TypeError", async (t) => {
  const client = newClient(t);
  const run = assert.fail;
  for (const [message, ...args] of [
    [/callback/, "a"],
    [/callback/, "a", run, {}],
    [/must be a string/, undefined, run],
    [/no lock is named/, [], run],
    [/does not name a lock/, "jobs/", run],
    [/does not name a lock/, "jobs/\ud800", run],
    [/must be an object/, "a", null, run],
    [/no option steal/, "a", { steal: true }, run],
    [/mode must be/, "a", { mode: "read" }, run],
    [/waitMs must be/, "a", { waitMs: NaN }, run],
    [/limit must be/, "a", { limit: 0 }, run],
    [/signal must be/, "a", { signal: new AbortController() }, run],
    [/needs the option limit/, "a", { permits: 2 }, run],
    [/exclude each other/, "a", { limit: 2, mode: "shared" }, run],
    [/slots needs the option limit/, "a", { slots: true }, run],
    [/pool must be/, "a", { pool: "x,y" }, run],
    [/pool must be/, "a", { pool: [] }, run],
    [/pool must be/, "a", { pool: [0, 1] }, run],
    [/mode and pool exclude each other/, "a", { pool: ["x"], mode: "shared" }, run],
    [/supersede needs a single lock/, ["a", "b"], { supersede: true }, run],
    [/exclude each other/, "a", { ifAvailable: true, waitMs: 5 }, run],
  ]) {
    await assert.rejects(client.request(...args), { name: "TypeError", message });
  }
  await assert.rejects(client.request("no spaces/a", run), { name: "LockdError", status: 400 });
});
