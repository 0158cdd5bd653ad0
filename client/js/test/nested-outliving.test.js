"use strict";

// Borrowers that outlive their lenders.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { setTimeout: delay } = require("node:timers/promises");
const { ClientClosedError, LockHeldError, LockLostError } = require("..");
const { enter, forceRelease, newClient, newName, newWarnedClient, untilQueued } = require("./helpers");

const tokenOf = (lock) => lock && lock.token;

/** Returns a borrower of the lock, after each of its lenders has ended before the next. */
async function outlive(client, name, generation) {
  let lock = await client.acquire(name);
  const lenders = [];
  while (lenders.length < generation) {
    lenders.push(lock);
    lock = await client.acquire(name, { inside: lock });
  }
  for (const lender of lenders) {
    await lender.release();
  }
  return lock;
}

test("a shared borrower lends after the outermost block, although a writer waits", async (t) => {
  const [[client, warnings], writer, name] = [newWarnedClient(t), newClient(t), newName()];
  const outer = await enter(client, name, { mode: "shared" });
  const writing = writer.request(name, Boolean);
  await untilQueued(writer, name, 1);
  const background = await outer.inside(() => enter(client, name, { mode: "shared" }));
  await outer.release();
  assert.equal(await background.inside(() => client.request(name, { mode: "shared" }, tokenOf)), outer.lock.token);
  await Promise.all([background.release(), writing]);
  assert.deepEqual(warnings, []);
});

test("the first generation lends to a try, and the second only after a pause", async (t) => {
  const client = newClient(t);
  const [first, second] = [await outlive(client, newName(), 1), await outlive(client, newName(), 2)];
  assert.equal(await client.request(first.name, { inside: first, ifAvailable: true }, tokenOf), first.token);
  assert.equal(await client.request(second.name, { inside: second, ifAvailable: true }, tokenOf), null);
  assert.equal(await client.request(second.name, { inside: second }, tokenOf), second.token);
});

test("readers hand a lock on without a pause, until a writer waits", async (t) => {
  const [client, writer, name] = [newClient(t), newClient(t), newName()];
  const readers = [await client.acquire(name, { mode: "shared" })];
  const handOn = async () => {
    const inside = readers.pop();
    const next = await client.acquire(name, { mode: "shared", inside, ifAvailable: true });
    await inside.release();
    readers.push(next);
    return next;
  };
  for (let i = 0; i < 6; i++) {
    assert.ok(await handOn());
  }
  const writing = writer.request(name, Boolean);
  await untilQueued(writer, name, 1);
  assert.deepEqual([Boolean(await handOn()), Boolean(await handOn()), await handOn()], [true, true, null]);
  await writing;
});

test("a pause ends with the wait, a cancellation, the lender, its loss, or the client", async (t) => {
  const client = newClient(t, { ttlMs: 6000 });
  const [ending, lost, closed] = await Promise.all([1, 2, 3].map(() => outlive(client, newName(), 6)));
  const call = (inside, options) => client.request(inside.name, { inside, ...options }, tokenOf);
  await assert.rejects(call(ending, { waitMs: 20 }), LockHeldError);
  await assert.rejects(call(ending, { signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });
  const [token] = await Promise.all([call(ending), ending.release()]);
  assert.ok(token > ending.token);
  await Promise.all([assert.rejects(call(lost), LockLostError), forceRelease(lost.name)]);
  await Promise.all([assert.rejects(call(closed), ClientClosedError), client.close()]);
});

for (const [style, optionsFor] of Object.entries({
  "without an option": () => ({ mode: "shared" }),
  "with reentrant": () => ({ reentrant: true }),
  "with inside": (inside) => ({ inside }),
})) {
  test(`a loop that restarts itself ${style} lets a writer in`, async (t) => {
    const [[client], writer, name] = [newWarnedClient(t), newClient(t), newName()];
    const rounds = [];
    let writing;
    let hasWritten = false;
    const round = (outer) => rounds.push(client.request(name, optionsFor(outer), async (lock) => {
      if (!outer) {
        writing = writer.request(name, () => (hasWritten = true));
        await untilQueued(writer, name, 1);
      }
      await client.request(name, optionsFor(lock), Boolean);
      if (!hasWritten) {
        round(lock);
        await delay(20);
      }
    }));
    round();
    while (rounds.length > 0) {
      await rounds.shift();
    }
    assert.ok(await writing);
  });
}
