"use strict";

// js_test.go starts the nodes, and describes them in the variables that begin with TEST_.

const assert = require("node:assert/strict");
const { AsyncResource } = require("node:async_hooks");
const { execFile } = require("node:child_process");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const os = require("node:os");
const path = require("node:path");
const { json } = require("node:stream/consumers");
const { setTimeout: delay } = require("node:timers/promises");
const { promisify } = require("node:util");
const { Client } = require("..");

const ADDR = process.env.TEST_ADDR;
assert.ok(ADDR, "these tests need nodes: run `go test -tags tools ./client/js`");

/** Returns a client that keeps its locks however busy the machine is. It is closed after the test. */
function newClient(t, options) {
  const client = new Client({ addrs: ADDR, ttlMs: 600000, ...options });
  t.after(() => client.close());
  return client;
}

function newName() {
  return `tests/${randomUUID()}`;
}

async function until(condition) {
  while (!(await condition())) {
    await delay(10);
  }
}

function untilQueued(client, name, length) {
  return until(async () => (await client.state(name)).queue_length === length);
}

async function aborted(signal) {
  if (!signal.aborted) {
    await once(signal, "abort");
  }
}

/** Acquires a lock, and keeps it until release() is called or its signal aborts. */
function hold(client, names, options = {}) {
  return new Promise((resolve, reject) => {
    const done = client.request(names, options, (lock) => new Promise((finish) => {
      lock.signal.addEventListener("abort", () => finish());
      resolve({ lock, done, release: () => (finish(), done) });
    }));
    done.catch(reject);
  });
}

/** Like hold, and `inside(call)` runs a function in the scope of the callback, also after that has ended. */
function enter(client, names, options = {}) {
  return new Promise((resolve, reject) => {
    const done = client.request(names, options, (lock) => new Promise((finish) => {
      const scope = new AsyncResource("test");
      lock.signal.addEventListener("abort", () => finish());
      resolve({ lock, done, release: () => (finish(), done), inside: (call) => scope.runInAsyncScope(call) });
    }));
    done.catch(reject);
  });
}

function newWarnedClient(t, options) {
  const warnings = [];
  return [newClient(t, { ...options, onWarning: (warning) => warnings.push(warning.message) }), warnings];
}

async function isFree(client, name) {
  return !(await client.state(name)).held;
}

async function forceRelease(name) {
  const [namespace, lock] = name.split("/");
  const url = `http://${ADDR}/v1/namespaces/${namespace}/locks/${lock}/force-release`;
  const body = JSON.stringify({ reason: "a test", lock_delay: "0s" });
  const [response] = await once(http.request(url, { method: "POST" }).end(body), "response");
  assert.equal(response.resume().statusCode, 200);
}

/** Returns the status and the reason of each hold that has one, the oldest first. */
async function reportsOf(name) {
  const [namespace, lock] = name.split("/");
  const url = `http://${ADDR}/v1/namespaces/${namespace}/locks/${lock}/history`;
  const [response] = await once(http.get(url), "response");
  const reports = (await json(response)).holds.reverse().map((entry) => [entry.exit_status, entry.reason]);
  return reports.filter((report) => report.some((value) => value !== undefined));
}

/** Starts a server that is closed after the test, and returns its address. */
async function listen(t, handler, port = 0, host = "127.0.0.1") {
  const server = http.createServer(handler).listen(port, host);
  await once(server, "listening");
  t.after(() => {
    server.close();
    server.closeAllConnections();
  });
  return `${host}:${server.address().port}`;
}

/** Starts a proxy to the node. `inspect` may change a request's url, or respond itself and return true. */
function startProxy(t, inspect) {
  return listen(t, async (request, response) => {
    let body = "";
    for await (const chunk of request) {
      body += chunk;
    }
    if (inspect(request, body, response) !== true) {
      const key = request.headers["idempotency-key"];
      const headers = key ? { "idempotency-key": key } : {};
      const outgoing = http.request(`http://${ADDR}${request.url}`, { method: request.method, headers });
      outgoing.on("response", (incoming) => incoming.pipe(response.writeHead(incoming.statusCode)));
      outgoing.on("error", () => response.destroy());
      response.on("close", () => outgoing.destroy());
      outgoing.end(body);
    }
  });
}

/** Writes a file that is removed after the test. */
function writeFile(t, content) {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), "lockd-js-"));
  t.after(() => fs.rmSync(dir, { recursive: true }));
  fs.writeFileSync(path.join(dir, "file"), content);
  return path.join(dir, "file");
}

/** Calls a function while some variables are set. */
function withVariables(variables, call) {
  Object.assign(process.env, variables);
  try {
    return call();
  } finally {
    Object.keys(variables).forEach((name) => delete process.env[name]);
  }
}

/** Runs the body of an async function in another process, and returns its output once it has exited by itself. */
async function runProgram(source, variables = {}) {
  const program = `const { Client } = require(${JSON.stringify(path.join(__dirname, ".."))});
    (async () => { ${source} })();`;
  const env = { ...process.env, LOCKD_ADDR: ADDR, ...variables };
  const { stdout, stderr } = await promisify(execFile)(process.execPath, ["-e", program], { env, timeout: 120000 });
  assert.equal(stderr, "");
  return stdout.trim();
}

module.exports = {
  ADDR, aborted, enter, forceRelease, hold, isFree, listen, newClient, newName, newWarnedClient, reportsOf, runProgram,
  startProxy, until, untilQueued, withVariables, writeFile,
};
