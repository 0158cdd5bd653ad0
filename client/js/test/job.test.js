"use strict";

// test/conformance has the rules that the jobs of all clients share.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { JobBlockedError } = require("..");
const { maxOutageOf } = require("../src/job");
const { maxOutageAtStart } = require("../src/queue");
const { aborted, listen, newClient, newName, reportsOf, runProgram, startProxy } = require("./helpers");

const holdMs = 3600000;

test("bad arguments use up no hold", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const badOptions = [{ holdMs: undefined }, { holdMs: 0.1 }, { waitMs: 1 }, { mode: "shared" }, { maxOutageMs: NaN }];
  for (const options of badOptions) {
    await assert.rejects(client.runJob(name, { holdMs, ...options }, assert.fail), TypeError);
  }
  for (const job of [undefined, Promise.resolve(), function* () {}, async function* () {}]) {
    await assert.rejects(client.runJob(name, { holdMs }, job), TypeError);
  }
  await assert.rejects(client.runJob([name], { holdMs }, assert.fail), TypeError);
  assert.equal(await client.runJob(name, { holdMs }, () => false), true);
  assert.equal(await client.runJob(name, { holdMs }, assert.fail), false);
});

test("the wait for the cluster is half the hold, within bounds", () => {
  const options = [{ holdMs: 1000 }, { holdMs: 60000 }, { holdMs }, { holdMs, maxOutageMs: holdMs }];
  assert.deepEqual(options.map(maxOutageOf), [10000, 30000, 300000, holdMs]);
});

test("at the start, no limit exceeds half the hold or ten seconds", () => {
  const wants = [[1000, holdMs], [60000, Infinity], [holdMs, 20000], [holdMs, 0]];
  const limits = wants.map(([hold, maxOutageMs]) => maxOutageAtStart({ holdMs: hold, maxOutageMs }));
  assert.deepEqual(limits, [10000, 30000, 20000, 10000]);
});

test("the lease has its real TTL when the job starts", async (t) => {
  const [client, name] = [newClient(t), newName()];
  await client.runJob(name, { holdMs }, async () => {
    assert.equal((await client.state(name)).holders[0].ttl_ms, 600000);
  });
});

test("a job starts although its TTL cannot be lowered", async (t) => {
  let hasStarted = false;
  const addrs = await startProxy(t, ({ url }) => url.endsWith("/keepalive") && !hasStarted);
  const job = () => (hasStarted = true);
  assert.equal(await newClient(t, { addrs }).runJob(newName(), { holdMs, ttlMs: 3000 }, job), true);
});

test("a job does not start if lowering its TTL reveals a loss", async (t) => {
  const addrs = await startProxy(t, ({ url }, body, response) => {
    return url.endsWith("/keepalive") && Boolean(response.writeHead(404).end('{"code":"lease_not_found"}'));
  });
  let hasStarted = false;
  const call = newClient(t, { addrs }).runJob(newName(), { holdMs }, () => (hasStarted = true));
  await assert.rejects(call, { name: "LockLostError" });
  assert.equal(hasStarted, false);
});

test("a job that is cancelled before its start has failed, and gives up its hold", async (t) => {
  for (const isClosed of [false, true]) {
    const [name, controller] = [newName(), new AbortController()];
    const cancel = () => (isClosed ? client.close() : controller.abort());
    const addrs = await startProxy(t, ({ url }) => url.endsWith("/keepalive") && Boolean(setImmediate(cancel)));
    const client = newClient(t, { addrs });
    const call = client.runJob(name, { holdMs, signal: controller.signal }, assert.fail);
    await assert.rejects(call, { name: isClosed ? "ClientClosedError" : "AbortError" });
    assert.deepEqual(await reportsOf(name), [[1, "cancelled"]]);
    assert.equal(await newClient(t).runJob(name, { holdMs }, () => {}), true);
  }
});

test("a returned generator is a failure", async (t) => {
  for (const generate of [function* () {}, async function* () {}]) {
    const [client, name] = [newClient(t), newName()];
    await assert.rejects(client.runJob(name, { holdMs }, () => generate()), TypeError);
    await assert.rejects(client.runJob(name, { holdMs }, assert.fail), /failed with status 1: TypeError/);
  }
});

test("whatever is thrown reaches the caller, and only its class the history", async (t) => {
  class MailError extends Error {}
  const [client, name] = [newClient(t), newName()];
  for (const thrown of [new MailError("secret"), "secret", { name: "secret" }, undefined]) {
    await assert.rejects(client.runJob(name, { holdMs, retryable: true }, (lock) => {
      lock.report(0);
      lock.signal.addEventListener("abort", () => lock.report(0));
      throw thrown;
    }), (error) => error === thrown);
  }
  assert.deepEqual(await reportsOf(name), [[1, "MailError"], ...Array(3).fill([1, "an exception"])]);
});

test("the refusal of a lock inside the job is the job's failure", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const job = () => client.request(name, { waitMs: 0 }, assert.fail);
  await assert.rejects(client.runJob(name, { holdMs }, job), { code: "lock_held" });
});

test("a job that returns after its signal or close() has failed, and keeps its hold", async (t) => {
  for (const isClosed of [false, true]) {
    const [client, name, controller] = [newClient(t), newName(), new AbortController()];
    await assert.rejects(client.runJob(name, { holdMs, retryable: true, signal: controller.signal }, (lock) => {
      setImmediate(() => (isClosed ? client.close() : controller.abort()));
      return aborted(lock.signal);
    }), { name: isClosed ? "ClientClosedError" : "AbortError" });
    assert.deepEqual(await reportsOf(name), [[1, "cancelled"]]);
    await assert.rejects(newClient(t).runJob(name, { holdMs }, assert.fail), JobBlockedError);
  }
});

test("close() ends the wait for the cluster, but not the release", async (t) => {
  const addrs = await startProxy(t, ({ url }) => url.endsWith("/keepalive") && Boolean(client.close()));
  const [client, name] = [newClient(t, { addrs }), newName()];
  assert.equal(await client.runJob(name, { holdMs, ttlMs: holdMs, maxOutageMs: Infinity }, () => {}), true);
  assert.deepEqual(await reportsOf(name), [[0, undefined]]);
});

test("a program exits after its job", async () => {
  const source = `console.log(await new Client().runJob("${newName()}", { holdMs: ${holdMs} }, () => {}));`;
  assert.equal(await runProgram(source), "true");
});

test("a holder with the job's owner may be the job itself once its key can be forgotten", async (t) => {
  const realNow = performance.now.bind(performance);
  let skippedMs = 0;
  performance.now = () => realNow() + skippedMs; // never restored, because the clock must not go back
  for (const [owner, outageMs, want] of [["me", 0, false], ["other", 1e5, false], ["me", 1e5, "outcome_unknown"]]) {
    let requests = 0;
    const addrs = await listen(t, (request, response) => {
      if (requests++ === 0) {
        skippedMs += outageMs;
        response.writeHead(502).end();
      } else {
        const refusal = { code: "lock_held", holders: [{ owner }], job: { harmless: true } };
        response.writeHead(409).end(JSON.stringify(refusal));
      }
    });
    const client = newClient(t, { addrs, owner: "me", onWarning: () => {} });
    assert.equal(await client.runJob("a/b", { holdMs }, assert.fail).catch((error) => error.code), want);
  }
});

test("a withdrawal that keeps failing lets the program exit", async (t) => {
  const addrs = await listen(t, (request, response) => response.writeHead(502).end());
  const source = `const client = new Client({ addrs: ${JSON.stringify(addrs)}, onWarning() {} });
    const options = { holdMs: ${holdMs}, signal: AbortSignal.timeout(500) };
    await client.runJob("a/b", options, () => {}).catch((error) => console.log(error.name));`;
  assert.equal(await runProgram(source), "TimeoutError");
});
