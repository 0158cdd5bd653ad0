"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { LockHeldError, LockLostError } = require("..");
const { ADDR, forceRelease, hold, isFree, newClient, newName, runProgram, until, untilQueued } = require("./helpers");

// The programs count their files at each step, and print the most that were open beyond those of an idle process.
const COUNT_FILES = `
  const count = () => require("node:fs").readdirSync("/proc/self/fd").length;
  const idle = count();
  let most = 0;
  const note = () => { most = Math.max(most, count() - idle); };`;

test("a thousand callers of a semaphore need few files", async () => {
  const output = await runProgram(`${COUNT_FILES}
    const client = new Client({ ttlMs: 600000 });
    await Promise.all(Array.from({ length: 1000 }, () => client.request("${newName()}", { limit: 10 }, note)));
    console.log(most);`);
  assert.ok(Number(output) > 0 && Number(output) <= 75, output);
});

test("thousands of free locks need few files, and close releases them", async (t) => {
  const output = await runProgram(`${COUNT_FILES}
    const client = new Client({ ttlMs: 600000 });
    await Promise.all(Array.from({ length: 2000 }, (_, i) => client.acquire("crowd-of-locks/" + i).then(note)));
    await client.close();
    console.log(most);`);
  assert.ok(Number(output) > 0 && Number(output) <= 110, output);
  assert.ok(await isFree(newClient(t), "crowd-of-locks/1999"));
});

test("the local queue keeps the order and each time limit, and can be turned off", async (t) => {
  const [client, other, name] = [newClient(t), newClient(t, { localQueue: false }), newName()];
  const holder = await hold(other, name);
  const order = [];
  const calls = Array.from({ length: 100 }, (_, i) => client.request(name, () => order.push(i)));
  await untilQueued(other, name, 32);
  await assert.rejects(client.request(name, { waitMs: 50 }, assert.fail), (error) => {
    return error instanceof LockHeldError && error.holders[0].token === holder.lock.token;
  });
  const eager = Array.from({ length: 50 }, () => other.request(name, () => {}));
  await untilQueued(other, name, 82);
  await Promise.all([holder.release(), ...calls, ...eager]);
  // Requests that are sent at nearly the same time can overtake each other.
  assert.ok(order.length === 100 && order.every((call, place) => call < place + 32), order.join());
});

test("waits for many different locks all reach the cluster", async (t) => {
  const [client, other] = [newClient(t), newClient(t)];
  const names = Array.from({ length: 100 }, newName);
  const locks = await Promise.all(names.map((name) => other.acquire(name)));
  const calls = names.map((name) => client.request(name, Boolean));
  await Promise.all(names.map((name) => untilQueued(other, name, 1)));
  await Promise.all([...locks.map((lock) => lock.release()), ...calls]);
});

test("a lock outside a callback is held until its release", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const lock = await client.acquire(name);
  assert.equal(await client.acquire(name, { ifAvailable: true }), null);
  await assert.rejects(client.acquire(name, { waitMs: 0 }), LockHeldError);
  await assert.rejects(client.acquire(name, { holdMs: -1 }), /holdMs must be from 0/);
  await lock[Symbol.asyncDispose]();
  assert.ok(lock.signal.aborted && await isFree(client, name));

  const taken = await client.acquire(name, { ttlMs: 3000 });
  await forceRelease(name);
  await until(() => taken.signal.aborted);
  await assert.rejects(taken.release(), LockLostError);
});

test("steps that block the loop for longer than a request may take do not lose the lock", async () => {
  const output = await runProgram(`
    const net = require("node:net");
    // This proxy runs on the same loop, so each request needs several of its turns.
    const proxy = net.createServer((socket) => {
      const node = net.connect(${ADDR.split(":")[1]}, "127.0.0.1").unref();
      socket.unref().on("error", () => node.destroy()).pipe(node).pipe(socket);
    }).listen(0, "127.0.0.1").unref();
    await require("node:events").once(proxy, "listening");
    const client = new Client({ addrs: "127.0.0.1:" + proxy.address().port, ttlMs: 12000 });
    console.log(await client.request("${newName()}", async () => {
      for (let step = 0; step < 12; step++) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1100);
        await require("node:timers/promises").setImmediate();
      }
      return "kept";
    }));`);
  assert.equal(output, "kept");
});

test("lead warns and pauses if its callback keeps returning", async (t) => {
  const warnings = [];
  const client = newClient(t, { onWarning: (warning) => warnings.push(warning.message) });
  const starts = [];
  const stop = new AbortController();
  await client.lead(newName(), { signal: stop.signal }, () => starts.push(Date.now()) === 4 && stop.abort());
  assert.ok(starts[3] - starts[2] >= 900);
  assert.match(warnings.join("\n"), /^lead .* keeps returning immediately[^\n]*$/);
});
