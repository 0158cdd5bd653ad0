"use strict";

const assert = require("node:assert/strict");
const { json } = require("node:stream/consumers");
const { test } = require("node:test");
const { ADDR, hold, isFree, listen, newClient, newName, startProxy, until } = require("./helpers");

test("one keepalive renews all locks", async (t) => {
  const batches = [];
  const addrs = await startProxy(t, ({ url }, body) => {
    if (url === "/v1/leases/keepalive") {
      batches.push(JSON.parse(body).leases.length);
    }
  });
  const client = newClient(t, { addrs, ttlMs: 9000 });
  const holders = await Promise.all(Array.from({ length: 20 }, () => hold(client, newName())));
  await until(() => batches.includes(20));
  await Promise.all(holders.map((holder) => holder.release()));
});

test("a lease that fails is retried alone at another node", async (t) => {
  const keepalives = [];
  const startNode = (node) => listen(t, async (request, response) => {
    const { locks, leases } = await json(request);
    if (!leases) {
      const grants = locks.map((name) => ({ ...name, token: 1 }));
      response.end(JSON.stringify({ lease: locks[0].namespace, grants, expires_in_ms: 9000 }));
      return;
    }
    keepalives.push(`${node}: ${leases.sort()}`);
    const results = leases.map((lease) => (lease === "down" ? { code: "unavailable" } : { expires_in_ms: 6000 }));
    response.end(JSON.stringify({ results }));
  });
  const client = newClient(t, { addrs: [await startNode("first"), await startNode("second")], ttlMs: 9000 });
  const holders = await Promise.all([hold(client, "down/a"), hold(client, "healthy/a")]);
  await until(() => keepalives.includes("first: healthy") && keepalives.includes("second: down"));
  await Promise.allSettled(holders.map((holder) => holder.release()));
  const later = keepalives.slice(keepalives.indexOf("second: down"));
  assert.deepEqual(later.filter((text) => text.includes("down,healthy")), []);
});

test("each address of a name is a node, and a resolver that hangs later does no harm", async (t) => {
  const port = Number(ADDR.split(":")[1]);
  const hosts = [];
  await listen(t, (request) => hosts.push(request.headers.host), port, "127.0.0.2");
  let [lookups, rank] = [0, 0];
  t.mock.method(Math, "random", () => rank++ / 1e6); // the shuffle keeps the resolver's order
  const lookup = (hostname, options, callback) => {
    if (++lookups === 1) {
      callback(null, [{ address: "127.0.0.2" }, { address: "127.0.0.1" }]);
    }
  };
  const client = newClient(t, { addrs: `localhost:${port}`, lookup });
  const name = newName();
  assert.equal(await client.request(name, { ifAvailable: true }, Boolean), true);
  assert.ok(await isFree(client, name));
  assert.equal(hosts[0], `localhost:${port}`);
  assert.equal(lookups, 2);
});

test("an address may have a sub-path and a password", async (t) => {
  const seen = new Set();
  const proxy = await startProxy(t, (request) => {
    seen.add(`${request.url.slice(0, 10)} ${Buffer.from(request.headers.authorization.slice(6), "base64")}`);
    request.url = request.url.slice("/lockd".length);
  });
  const client = newClient(t, { addrs: `http://me:p%40ss@${proxy}/lockd/` });
  await client.request("proxied/a/b", () => client.state("proxied/a/b"));
  assert.deepEqual([...seen], ["/lockd/v1/ me:p@ss"]);
});

test("state notices a response about another lock", async (t) => {
  const addrs = await startProxy(t, (request) => void (request.url = request.url.replace("?lock=%2F", "?lock=")));
  const client = newClient(t, { addrs });
  assert.equal((await client.state("names/a/b")).lock, "a/b");
  await assert.rejects(client.state("names//b"), /about another lock/);
});

test("responses that are not from lockd grant nothing, and redirects are not followed", async (t) => {
  for (const [status, body, message] of [
    [200, "<html>", /200 OK, not from a lockd node/],
    [200, '{"lease":"x","grants":[{"namespace":"a","lock":"c","token":1}]}', /does not grant the requested/],
    [307, "", /307 Temporary Redirect/],
  ]) {
    const addrs = await listen(t, (request, response) => {
      response.writeHead(status, { location: `http://${ADDR}${request.url}` }).end(body);
    });
    await assert.rejects(newClient(t, { addrs }).request("a/b", assert.fail), { name: "LockdError", message });
  }
});

test("a bounded wait fails early if the cluster stays closed for longer", async (t) => {
  let requests = 0;
  const startNode = () => listen(t, (request, response) => {
    requests++;
    response.writeHead(503).end('{"code":"unavailable","detail":"restored","retry_after_ms":3600000}');
  });
  const client = newClient(t, { addrs: [await startNode(), await startNode()] });
  await assert.rejects(client.request("a/b", { waitMs: 600000 }, assert.fail), { message: "lock a/b: restored" });
  assert.equal(requests, 2);
});

test("a grant that arrives too late is retried without a pause", async (t) => {
  let isFirst = true;
  const addrs = await startProxy(t, (request, body, response) => {
    if (!isFirst) {
      return false;
    }
    isFirst = false;
    const grants = JSON.parse(body).locks.map((name) => ({ ...name, token: 1 }));
    setTimeout(() => response.end(JSON.stringify({ lease: "x", grants, expires_in_ms: 1 })), 100);
    return true;
  });
  t.mock.method(Math, "random", () => 1e6); // any pause would outlast the wait
  assert.ok(await newClient(t, { addrs }).request(newName(), { waitMs: 60000 }, Boolean));
});
