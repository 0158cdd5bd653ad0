"use strict";

// Borrowers that outlive their lenders.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { setTimeout: delay } = require("node:timers/promises");
const { enter, newClient, newName, newWarnedClient, untilQueued } = require("./helpers");

const tokenOf = (lock) => lock && lock.token;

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

test("a loop that restarts itself lets a writer in", async (t) => {
  const [[client], writer, name] = [newWarnedClient(t), newClient(t), newName()];
  const rounds = [];
  let writing;
  let hasWritten = false;
  const round = (isFirst) => rounds.push(client.request(name, { mode: "shared" }, async () => {
    if (isFirst) {
      writing = writer.request(name, () => (hasWritten = true));
      await untilQueued(writer, name, 1);
    }
    await client.request(name, { mode: "shared" }, Boolean);
    if (!hasWritten) {
      round(false);
      await delay(20);
    }
  }));
  round(true);
  while (rounds.length > 0) {
    await rounds.shift();
  }
  assert.ok(await writing);
});
