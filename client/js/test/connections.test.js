"use strict";

const assert = require("node:assert/strict");
const { json } = require("node:stream/consumers");
const { test } = require("node:test");
const { hold, listen, newClient, runProgram, until, writeFile } = require("./helpers");

/** Starts a node that grants all locks. `onHolder` gets each keepalive and release, with a function that responds. */
function startNode(t, onHolder) {
  return listen(t, async (request, response) => {
    request.socket.server.keepAliveTimeout = 60000;
    const { locks } = await json(request);
    const respond = (body) => response.end(JSON.stringify(body));
    if (request.url.endsWith("/acquire")) {
      respond({ lease: "x", grants: locks.map((name) => ({ ...name, token: 1 })), expires_in_ms: 600000 });
    } else {
      onHolder(request, () => respond({ results: [{ expires_in_ms: 600000 }] }), response);
    }
  });
}

// A new connection costs a handshake, which is what an overloaded node can least afford.
test("a slow response costs a holder no connection", async (t) => {
  const sockets = [];
  let respondLate;
  const addrs = await startNode(t, ({ socket }, respond) => {
    if (sockets.push(socket) === 1) {
      respondLate = respond;
    } else {
      respond();
    }
  });
  const client = newClient(t, { addrs });
  await (await hold(client, "jobs/a")).release();
  respondLate(); // a second request has overtaken this one
  const isReused = async () => {
    await (await hold(client, "jobs/a")).release();
    return sockets[0].destroyed || sockets.lastIndexOf(sockets[0]) > 0;
  };
  await until(isReused);
  assert.ok(!sockets[0].destroyed);
});

test("a connection that stays silent is not used again, and does not keep the process alive", async (t) => {
  const sockets = [];
  const addrs = await startNode(t, ({ socket }, respond) => sockets.push(socket) > 1 && respond());
  await runProgram(`
    const client = new Client({ addrs: "${addrs}", ttlMs: 600000 });
    await client.request("jobs/a", () => {});
    await client.request("jobs/a", () => {});
    setTimeout(() => console.error("the process is still running"), 30000).unref();`);
  assert.equal(sockets.lastIndexOf(sockets[0]), 0);
});

// When a NAT loses its state, all connections die together.
test("the copy of a holder's request avoids connections that may be dead", async (t) => {
  const held = [];
  const dead = new Set();
  let requestsOnDead = 0;
  const addrs = await startNode(t, ({ socket }, respond) => {
    if (dead.has(socket)) {
      requestsOnDead++;
    } else if (dead.size > 0) {
      respond();
    } else if (held.push({ socket, respond }) === 2) {
      held.forEach((request) => dead.add(request.socket));
      held.forEach((request) => request.respond());
    }
  });
  const client = newClient(t, { addrs });
  const [a, b, c] = [await hold(client, "a/x"), await hold(client, "b/x"), await hold(client, "c/x")];
  await Promise.all([a.release(), b.release()]); // leaves two connections
  await c.release();
  assert.equal(requestsOnDead, 1);
});

test("a silent new connection does not close the slow one that works", async (t) => {
  let working, respondLate;
  const unanswered = [];
  const addrs = await startNode(t, ({ socket }, respond) => {
    working = working || socket;
    if (socket !== working) {
      unanswered.push(socket);
    } else if (respondLate) {
      respond();
    } else {
      respondLate = respond;
    }
  });
  const warnings = [];
  const released = (await hold(newClient(t, { addrs, onWarning: (w) => warnings.push(w) }), "jobs/a")).release();
  await until(() => unanswered.length === 2); // the first attempt and its copy have timed out
  assert.ok(!working.destroyed);
  respondLate();
  await released;
  assert.deepEqual(warnings, []);
});

test("an old connection gets its try when both another old one and a new one are silent", async (t) => {
  const first = [];
  let dead;
  const addrs = await startNode(t, ({ socket }, respond) => {
    if (first.length < 2) {
      first.push({ socket, respond });
      first.forEach((request) => first.length === 2 && request.respond());
    } else if (socket !== (dead = dead || socket) && first.some((request) => request.socket === socket)) {
      respond();
    }
  });
  const warnings = [];
  const client = newClient(t, { addrs, onWarning: (warning) => warnings.push(warning) });
  const [a, b, c] = [await hold(client, "a/x"), await hold(client, "b/x"), await hold(client, "c/x")];
  await Promise.all([a.release(), b.release()]); // leaves two connections
  await c.release();
  assert.deepEqual(warnings, []);
});

test("a holder leaves a connection that keeps failing for an idle one that works", async (t) => {
  const [first, later] = [[], []];
  const addrs = await startNode(t, ({ socket }, respond, response) => {
    if (first.length < 2) {
      first.push(respond);
      first.forEach((respondNow) => first.length === 2 && respondNow());
      return;
    }
    later.push(socket);
    response.statusCode = socket === later[0] ? 503 : 200;
    respond();
  });
  const client = newClient(t, { addrs, onWarning: () => {} });
  const [a, b, c] = [await hold(client, "a/x"), await hold(client, "b/x"), await hold(client, "c/x")];
  await Promise.all([a.release(), b.release()]); // leaves two connections
  await c.release();
  assert.equal(later.lastIndexOf(later[0]), 0);
  assert.ok(!later[0].destroyed);
});

test("every third error of a gateway tries a new connection, and an outage adds none", async (t) => {
  const sockets = [];
  const addrs = await startNode(t, ({ socket }, respond, response) => {
    response.statusCode = sockets.push(socket) <= 4 ? 502 : 200;
    respond();
  });
  await (await hold(newClient(t, { addrs, onWarning: () => {} }), "jobs/a")).release();
  assert.ok(new Set(sockets).size > 1);
  await until(() => sockets.some((socket) => socket.destroyed));
});

test("a job lowers its TTL on the connection of its grant", async (t) => {
  const sockets = new Set();
  const addrs = await startNode(t, ({ socket }, respond) => respond(sockets.add(socket)));
  await newClient(t, { addrs }).runJob("jobs/a", { holdMs: 3600000 }, () => {});
  assert.equal(sockets.size, 1);
});

test("a renewal moves on to another name while the thread pool is occupied", async (t) => {
  const failing = await startNode(t, ({ socket }) => socket.destroy());
  const working = await startNode(t, (request, respond) => respond());
  const addrs = [failing, working].map((addr) => addr.replace("127.0.0.1", "localhost"));
  const output = await runProgram(`
    const [fs, fifo] = [require("node:fs"), "${writeFile(t, "")}.fifo"];
    require("node:child_process").execFileSync("mkfifo", [fifo]);
    const lookup = (name, options, callback) => require("node:dns").lookup(name, { ...options, family: 4 }, callback);
    const client = new Client({ addrs: "${addrs}", ttlMs: 3000, lookup });
    await client.request("jobs/a", async () => {
      Array.from({ length: process.env.UV_THREADPOOL_SIZE || 4 }, () => fs.open(fifo, "r", () => {}));
      const http = require("node:http");
      const { request } = http;
      await new Promise((resolve) => {
        http.request = (options) => (options.port === ${working.split(":")[1]} && resolve(), request(options));
      });
      console.log("moved on");
    });
    fs.openSync(fifo, "r+");`);
  assert.equal(output, "moved on");
});
