"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { listen, newClient, newName, startProxy } = require("./helpers");

const tokensOf = (state) => state.holders.map(({ token }) => token);

/** Starts a node whose lock a/b has the tokens from 1 to `lock.count`, in pages of 700. */
function startPagingNode(t, lock) {
  return listen(t, (request, response) => {
    const after = Number(new URL(request.url, "http://node").searchParams.get("holders_after"));
    const holders = Array.from({ length: Math.min(lock.count - after, 700) }, (_, i) => ({ token: after + i + 1 }));
    const next = after + 700 < lock.count ? after + 700 : undefined;
    const common = { namespace: "a", lock: "b", index: lock.count };
    response.end(JSON.stringify({ ...common, holders, holders_count: lock.count, holders_next: next }));
  });
}

test("state and watch list all holders, and few of them with one request", async (t) => {
  const reads = [];
  const client = newClient(t, { addrs: await startProxy(t, ({ url }) => void reads.push(url)) });
  const [member, name] = [newClient(t), `${newName()}/with a slash`];
  const join = (count) => Promise.all(Array.from({ length: count }, () => member.acquire(name, { mode: "shared" })));
  const locks = await join(100);
  assert.deepEqual([(await client.state(name)).holders.length, reads.length], [100, 1]);

  locks.push(...await join(105));
  const watch = client.watch(name);
  const check = (state) => {
    assert.deepEqual(tokensOf(state), locks.map(({ token }) => token).sort((a, b) => a - b));
    assert.deepEqual([state.holders_count, "holders_next" in state], [locks.length, false]);
  };
  check(await client.state(name));
  check((await watch.next()).value);
  await locks.pop().release();
  check((await watch.next()).value);
});

test("a list that is cut at the limit says so", async (t) => {
  const [lock, warnings] = [{ count: 10000 }, []];
  const addrs = await startPagingNode(t, lock);
  const client = newClient(t, { addrs, onWarning: (warning) => warnings.push(warning.message) });
  const summary = (state) => [state.holders.length, state.holders_count, state.holders_next];
  assert.deepEqual(summary(await client.state("a/b")), [10000, 10000, undefined]);
  const watch = client.watch("a/b");
  for (lock.count of [10001, 12000]) {
    assert.deepEqual(summary(await client.state("a/b")), [10000, lock.count, 10000]);
    assert.deepEqual(summary((await watch.next()).value), [10000, lock.count, 10000]);
  }
  const warningOf = (count) => `read a/b: the list has only the first 10000 of ${count} holders`;
  assert.deepEqual(warnings, [10001, 10001, 12000].map(warningOf));
});

test("a page that fails is retried or is an error, but never shortens the list", async (t) => {
  const [member, name] = [newClient(t), newName()];
  await Promise.all(Array.from({ length: 101 }, () => member.acquire(name, { mode: "shared" })));
  let fault;
  const addrs = await startProxy(t, (request, body, response) => {
    return request.url.includes("holders_after") && fault(request, response);
  });
  const client = newClient(t, { addrs });
  for (const read of [() => client.state(name), async () => (await client.watch(name).next()).value]) {
    let failures = 2;
    fault = (request, response) => failures-- > 0 && Boolean(response.writeHead(502).end());
    assert.equal((await read()).holders.length, 101);
    fault = (request, response) => Boolean(response.writeHead(403).end('{"code":"forbidden"}'));
    await assert.rejects(read(), { code: "forbidden" });
    fault = (request) => void (request.url = request.url.split("?")[0]);
    await assert.rejects(read(), /not the next page/);
  }
});
