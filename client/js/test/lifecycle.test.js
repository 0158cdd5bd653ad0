"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { setTimeout: delay } = require("node:timers/promises");
const { ClientClosedError } = require("..");
const {
  aborted, forceRelease, hold, isFree, newClient, newName, runProgram, until, untilQueued,
} = require("./helpers");

test("close cancels waits, and releases each lock after its callback has settled", async (t) => {
  const [client, observer] = [newClient(t), newClient(t)];
  const [own, foreign] = [newName(), newName()];
  await hold(observer, foreign);
  const waiting = assert.rejects(client.request(foreign, assert.fail), ClientClosedError);
  await untilQueued(observer, foreign, 1);
  let closing;
  const working = client.request(own, async ({ signal }) => {
    closing = client.close();
    assert.ok(signal.reason instanceof ClientClosedError);
    await untilQueued(observer, foreign, 0);
    return isFree(observer, own);
  });
  await waiting;
  await closing;
  assert.ok(await isFree(observer, own));
  assert.equal(await working, false);
  for (const call of [client.request, client.lead]) {
    await assert.rejects(call.call(client, own, assert.fail), ClientClosedError);
  }
  await assert.rejects(client.state(own), ClientClosedError);
});

test("lead hands over when its signal aborts, and ends with close", async (t) => {
  const [first, second] = [newClient(t), newClient(t)];
  const name = newName();
  const controller = new AbortController();
  const events = [];
  const work = (who) => async ({ signal }) => {
    events.push(`${who} starts`);
    await delay(600000, null, { signal }).finally(() => events.push(`${who} stops`));
  };
  const firstLeads = first.lead(name, { signal: controller.signal }, work("first"));
  await until(() => events.length === 1);
  const secondLeads = second.lead(name, work("second"));
  await untilQueued(first, name, 1);
  controller.abort();
  await firstLeads;
  await until(() => events.length === 3);
  await Promise.all([second.close(), secondLeads]);
  assert.deepEqual(events, ["first starts", "first stops", "second starts", "second stops"]);
  assert.ok(await isFree(first, name));
});

test("lead continues after a loss and after a return, and rejects with the callback's error", async (t) => {
  const client = newClient(t, { ttlMs: 6000 });
  const name = newName();
  const error = new Error("the third term fails");
  const tokens = [];
  const leading = client.lead(name, async ({ token, signal }) => {
    tokens.push(token);
    if (tokens.length === 1) {
      await forceRelease(name);
      await aborted(signal);
      throw new Error("interrupted");
    }
    if (tokens.length >= 3) {
      throw error;
    }
  });
  await assert.rejects(leading, (thrown) => thrown === error);
  assert.ok(tokens[0] < tokens[1] && tokens[1] < tokens[2]);
  assert.ok(await isFree(client, name));
});

test("a candidate that never led resolves on close", async (t) => {
  const [leader, candidate] = [newClient(t), newClient(t)];
  const name = newName();
  await hold(leader, name);
  const leading = candidate.lead(name, assert.fail);
  await untilQueued(leader, name, 1);
  await candidate.close();
  assert.equal(await leading, undefined);
});

test("a held lock keeps the process alive, and an idle client does not", async () => {
  const output = await runProgram(`
    const client = new Client({ ttlMs: 600000 });
    const unreferenced = () => new Promise((resolve) => setTimeout(resolve, 200, "done").unref());
    console.log(await client.request("${newName()}", { waitMs: 600000 }, unreferenced));`);
  assert.equal(output, "done");
});

test("without a worker thread, a signal reports the loss while the event loop is blocked", async () => {
  const output = await runProgram(`
    require(${JSON.stringify(require.resolve("../src/worker-source"))}).text = "throw new Error('crash')";
    for (const isLost of [(s) => s.aborted, (s) => s.reason, (s) => { s.throwIfAborted(); }]) {
      await new Client({ ttlMs: 1000, onWarning() {} }).request("${newName()}", ({ signal }) => {
        while (!isLost(signal)) {
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
        }
      }).catch((error) => console.log(error.code));
    }`);
  assert.equal(output, "lock_lost\nlock_lost\nlock_lost");
});

test("a lock is lost if the machine sleeps past its deadline", async () => {
  const output = await runProgram(`
    const os = require("node:os");
    const { uptime } = os;
    await new Client({ ttlMs: 600000 }).request("${newName()}", (lock) => new Promise((resolve) => {
      lock.signal.addEventListener("abort", resolve);
      os.uptime = () => uptime() + 600;
    })).catch((error) => console.log(error.code));`);
  assert.equal(output, "lock_lost");
});
