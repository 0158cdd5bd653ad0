"use strict";

// test/conformance has releases in parts, retries and refused reports.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { aborted, forceRelease, isFree, newClient, newName, reportsOf, startProxy } = require("./helpers");

test("every kind of release sends the last report", async (t) => {
  const [client, name] = [newClient(t), newName()];
  await client.request(name, ({ report }) => {
    report(1, "unfinished");
    report(0);
  });
  const lock = await client.acquire(name);
  lock.report(undefined, "bare");
  await lock.release();
  lock.report(9, "too late");
  await lock.release();
  const term = new AbortController();
  await client.lead(name, { signal: term.signal }, (leader) => {
    leader.report(2);
    term.abort();
  });
  (await client.acquire(name)).report(3, "closed");
  await client.close();
  assert.deepEqual(await reportsOf(name), [[0, undefined], [undefined, "bare"], [2, undefined], [3, "closed"]]);
});

test("a callback reports only what it was told", async (t) => {
  const [client, name, error] = [newClient(t), newName(), new Error("disk full")];
  await assert.rejects(client.request(name, (lock) => {
    lock.report(1, error);
    throw error;
  }), error);
  await assert.rejects(client.request(name, () => Promise.reject(error)), error);
  await client.request(name, () => {});
  assert.deepEqual(await reportsOf(name), [[1, "Error: disk full"]]);
});

test("a success is not recorded after one of two locks was seen lost", async (t) => {
  const [client, lost, kept] = [newClient(t, { ttlMs: 15000 }), newName(), newName()];
  await assert.rejects(client.request([lost, kept], async (lock) => {
    await forceRelease(lost);
    await aborted(lock.signal);
    lock.report(0);
  }), { code: "lock_lost" });
  assert.deepEqual(await reportsOf(kept), [[124, "a lock was lost"]]);
});

test("a bad status is a failure", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const bad = [-9, 256, 0.5, NaN, null, "0", false];
  for (const status of [254, ...bad]) {
    await client.request(name, (lock) => lock.report(status));
  }
  assert.deepEqual((await reportsOf(name)).map(([status]) => status), [254, ...bad.map(() => 255)]);
});

test("a bad reason is repaired", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const long = `a${"😀".repeat(1e6)}`; // the cut divides a pair of surrogates
  for (const reason of ["a\udcffb\ud83d", Buffer.from([97, 255, 98, 10]), `${" ".repeat(5000)}late`, null, long]) {
    await client.request(name, (lock) => lock.report(1, reason));
  }
  const reasons = (await reportsOf(name)).map(([, reason]) => reason);
  assert.deepEqual(reasons, ["a\ufffdb\ufffd", "a\ufffdb", "late", undefined, `a${"😀".repeat(63)}…`]);
});

test("a release that is refused without its report too is not sent again", async (t) => {
  const [name, bodies, warnings] = [newName(), [], []];
  const addrs = await startProxy(t, (request, body, response) => {
    return request.url.includes("/release") && Boolean(bodies.push(body) && response.writeHead(403).end());
  });
  const client = newClient(t, { addrs, onWarning: (warning) => warnings.push(warning.status) });
  await client.request(name, (lock) => lock.report(1));
  assert.equal(bodies.at(-1).includes("exit_status"), false);
  assert.deepEqual([warnings, await isFree(client, name)], [[403], false]);
});
