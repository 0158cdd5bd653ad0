"use strict";

const assert = require("node:assert/strict");
const { performance } = require("node:perf_hooks");
const { test } = require("node:test");
const { SupersededError } = require("..");
const { hold, isFree, listen, newClient, newName, startProxy, untilQueued } = require("./helpers");

const supersede = true;

test("a superseded request names its successor, whatever the name of the lock", async (t) => {
  const client = newClient(t);
  const name = `${newName()}//../ü?&=`;
  const holder = await hold(client, name);
  const older = client.request(name, { supersede }, assert.fail).catch((error) => error);
  await untilQueued(client, name, 1);
  const newer = newClient(t, { owner: "newer" }).request(name, { supersede }, (lock) => lock.token);
  const error = await older;
  const [{ lease_id, owner }] = (await client.state(name)).queue;
  assert.ok(error instanceof SupersededError, error);
  assert.deepEqual([error.code, error.supersededBy, owner], ["superseded", { lease_id, owner }, "newer"]);
  await holder.release();
  assert.ok(await newer > holder.lock.token);
  assert.ok(await isFree(client, name));
});

test("the greatest rank wins, in any order of one client's requests", async (t) => {
  const [client, name, greatest] = [newClient(t), newName(), Number.MAX_SAFE_INTEGER];
  const holder = await hold(client, name);
  const newest = client.request(name, { rank: greatest }, () => "deployed");
  const older = [3, 1, 2].map((rank) => assert.rejects(client.request(name, { rank }, assert.fail), SupersededError));
  await Promise.all(older);
  await holder.release();
  assert.equal(await newest, "deployed");
  const error = await client.request(name, { rank: 4 }, assert.fail).catch((refusal) => refusal);
  assert.deepEqual([error.supersededBy.rank, (await client.state(name)).rank], [greatest, greatest]);
  assert.match(error.message, /superseded by rank 9007199254740991 of/);
  for (const options of [{ rank: 0 }, { rank: NaN }, { rank: "7" }, { rank: 1, supersede: false }]) {
    await assert.rejects(client.request(name, options, assert.fail), TypeError);
  }
});

test("a cancelled superseding request is withdrawn", async (t) => {
  const urls = [];
  const warnings = [];
  const [other, name] = [newClient(t), newName()];
  const addrs = await startProxy(t, ({ url }) => void urls.push(url));
  const client = newClient(t, { addrs, onWarning: (warning) => warnings.push(warning) });
  await hold(other, name);
  const waiting = assert.rejects(client.request(name, { supersede }, assert.fail), { code: "client_closed" });
  await untilQueued(other, name, 1);
  await Promise.all([client.close(), waiting]);
  assert.equal(new URL(urls.at(-1), "http://node").searchParams.get("cancel"), "true");
  assert.deepEqual([(await other.state(name)).queue_length, warnings], [0, []]);
});

/** Starts a node at which each acquire takes ten seconds on the client's clock. Returns its address and the keys. */
async function startSlowNode(t, respond) {
  const keys = [];
  const realNow = performance.now;
  let skippedMs = 0;
  performance.now = () => realNow.call(performance) + skippedMs;
  t.after(() => delete performance.now);
  const addrs = await listen(t, (request, response) => {
    if (request.url.endsWith("cancel=true")) {
      response.writeHead(400).end('{"code":"invalid_request"}');
      return;
    }
    keys.push(request.headers["idempotency-key"]);
    skippedMs += 10000;
    const [status, body] = respond(keys.length);
    response.writeHead(status).end(JSON.stringify(body));
  });
  return { addrs, keys };
}

test("a key that the cluster may have forgotten is not sent again", async (t) => {
  const { addrs, keys } = await startSlowNode(t, (count) => [count < 12 ? 504 : 400, {}]);
  const client = newClient(t, { addrs, onWarning: () => {} });
  await assert.rejects(client.request("a/b", { supersede }, assert.fail), /may have been superseded/);
  await client.close();
  assert.ok(keys.length <= 9, `${keys.length} requests of 10 seconds`);
});

test("a wait that nodes keep confirming lasts, under one key", async (t) => {
  const { addrs, keys } = await startSlowNode(t, (count) => [409, { code: count < 12 ? "lock_held" : "superseded" }]);
  await assert.rejects(newClient(t, { addrs }).request("a/b", { supersede }, assert.fail), SupersededError);
  assert.equal(new Set(keys).size, 1);
});

test("a call that is cancelled before it is sent supersedes nothing, and a brief wait does", async (t) => {
  const [client, name] = [newClient(t), newName()];
  await hold(client, name);
  const oldest = assert.rejects(client.request(name, { supersede }, assert.fail), SupersededError);
  await untilQueued(client, name, 1);
  const cancel = new AbortController();
  const brief = assert.rejects(client.request(name, { supersede, waitMs: 50 }, assert.fail), { code: "lock_held" });
  const cancelled = assert.rejects(client.request(name, { supersede, signal: cancel.signal }, assert.fail));
  cancel.abort();
  await Promise.all([oldest, brief, cancelled]);
});
