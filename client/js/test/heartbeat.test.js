"use strict";

// Jobs that block the event loop. They run in other processes, and block until this one ends their input.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");
const { text } = require("node:stream/consumers");
const { test } = require("node:test");
const { ADDR, isFree, newClient, newName, runProgram, startProxy, until, writeFile } = require("./helpers");

const holdMs = 3600000;
const ttlMs = 3000;
// With the shortest TTL, this blocks the event loop for so long that the job needs the worker.
const BLOCK = "Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)";

/** Resolves once the job has begun. `finish` lets it return, and resolves to the outcome. */
async function startBlockedJob(t, name, { client = {}, job = {}, prelude = "", env = {} } = {}) {
  const program = `const { Client } = require(${JSON.stringify(path.join(__dirname, ".."))});
    const [fs, options] = [require("node:fs"), ${JSON.stringify({ addrs: ADDR, ttlMs, ...client })}];
    ${prelude}
    new Client(options).runJob("${name}", ${JSON.stringify({ holdMs, ...job })}, () => {
      fs.writeSync(2, "begun");
      fs.readFileSync(0);
    }).then(console.log, (error) => console.log(error.name));`;
  const child = spawn(process.execPath, ["-e", program], { env: { ...process.env, ...env } });
  t.after(() => child.kill("SIGKILL"));
  const output = text(child.stdout);
  assert.equal(String((await once(child.stderr, "data"))[0]), "begun");
  return { child, finish: async () => (child.stdin.end(), (await output).trim()) };
}

/** Waits until the holder of a lock has renewed it. */
async function untilHeard(client, name) {
  const silences = [];
  await until(async () => {
    silences.push((await client.state(name)).holders[0].heard_ms || 0);
    return silences.at(-1) < silences.at(-2);
  });
}

test("a blocked job is alive for other hosts until its process dies", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const { child } = await startBlockedJob(t, name);
  assert.equal(await client.runJob(name, { holdMs }, assert.fail), false);
  child.kill("SIGKILL");
  await once(child, "exit");
  await until(async () => (await client.state(name)).holders[0].heard_ms > ttlMs);
  await assert.rejects(client.runJob(name, { holdMs }, assert.fail), /has been silent/);
});

test("the keepalives of a blocked job promise nothing beyond its hold, after which it is lost", async (t) => {
  const [client, name, shortHoldMs] = [newClient(t), newName(), 3 * ttlMs];
  const seen = [];
  const addrs = await startProxy(t, ({ url }, body) => void seen.push({ url, at: Date.now(), ...JSON.parse(body) }));
  const job = await startBlockedJob(t, name, { client: { addrs }, job: { holdMs: shortHoldMs } });
  const [acquire] = seen.splice(0);
  await until(() => isFree(client, name));
  assert.ok(seen.length > 0);
  for (const { at, ttl } of seen) {
    assert.equal(ttl, `${ttlMs}ms`);
    assert.ok(at + ttlMs <= acquire.at + shortHoldMs, `a keepalive after ${at - acquire.at} ms`);
  }
  assert.equal(await job.finish(), "LockLostError");
});

test("the worker fails over, sends the cluster's id, and follows the token file", async (t) => {
  const [state] = await once(http.get(`http://${ADDR}/v1/namespaces/a/locks/b`), "response");
  const clusterId = state.resume().headers["lockd-cluster"];
  const [tokenFile, seen] = [writeFile(t, "lockd_old"), []];
  let isBlocked = false;
  const startNode = (isFailing) => startProxy(t, ({ headers }, body, response) => {
    response.setHeader("lockd-cluster", clusterId);
    if (isBlocked && isFailing) {
      return Boolean(response.writeHead(503).end());
    }
    return void (isBlocked && seen.push(`${headers["lockd-cluster"]} ${headers.authorization}`));
  });
  const addrs = [await startNode(true), await startNode(false)];
  const job = await startBlockedJob(t, newName(), { client: { addrs, clusterId, tokenFile } });
  isBlocked = true;
  fs.writeFileSync(tokenFile, "");
  await until(() => seen.includes(`${clusterId} Bearer lockd_old`));
  fs.writeFileSync(tokenFile, "lockd_new");
  await until(() => seen.includes(`${clusterId} Bearer lockd_new`));
  assert.equal(await job.finish(), "true");
});

test("the worker has the client's certificates, and the addresses of its own lookup", async (t) => {
  const { TEST_SECURE_ADDR: addrs, TEST_CA: caFile, TEST_CERT: certFile, TEST_KEY: keyFile } = process.env;
  const [name, key] = [newName(), fs.readFileSync(keyFile, "utf8")];
  const job = await startBlockedJob(t, name, {
    client: { addrs: addrs.replace("127.0.0.1", "lockd.test"), certFile, tls: { key } },
    env: { LOCKD_CACERT: caFile },
    prelude: 'options.lookup = (hostname, all, callback) => callback(null, [{ address: "127.0.0.1" }]);',
  });
  await untilHeard(newClient(t, { addrs, caFile, certFile, keyFile }), name);
  assert.equal(await job.finish(), "true");
});

test("all clients share one worker, which a job without a hold to speak of does not start", async () => {
  const output = await runProgram(`
    let workers = 0;
    process.on("worker", () => workers++);
    const run = (name, holdMs) => new Client().runJob(name, { holdMs }, () => {});
    await run("${newName()}", 1000);
    console.log(workers);
    await Promise.all([1, 2, 3].map((i) => run("${newName()}" + i, ${holdMs})));
    await run("${newName()}", ${holdMs});
    console.log(workers);`);
  assert.equal(output, "0\n1");
});

for (const [trouble, source] of Object.entries({
  "its file is missing, as in a bundle": `
    const path = require("node:path");
    const { join } = path;
    path.join = (...parts) => join(...parts).replace("lockd-heartbeat-worker", "missing");
    const failed = new Promise((resolve) => process.on("worker", (worker) => worker.on("error", resolve)));`,
  "its start throws, as without a free thread": `
    require("node:worker_threads").Worker.prototype.on = () => { throw new Error("EAGAIN"); };
    process.on("worker", (worker) => worker.unref());
    const failed = Promise.resolve(); // before the job begins`,
})) {
  test(`the client warns once, and jobs that block run, if the worker fails because ${trouble}`, async () => {
    const output = await runProgram(`${source}
      let onWarning;
      const warned = new Promise((resolve) => (onWarning = (warning) => resolve(console.log(warning.message))));
      const client = new Client({ onWarning, ttlMs: 1000 });
      const alive = setInterval(() => {}, 1000); // the worker does not keep the process alive
      for (const name of ["${newName()}", "${newName()}"]) {
        const ran = await client.runJob(name, { holdMs: ${holdMs} }, () => ${BLOCK});
        await warned;
        console.log(ran);
      }
      clearInterval(alive);`);
    assert.match(output, /^job [^]* without a worker thread, [^]*\ntrue\ntrue$/);
    assert.equal(output.match(/without a worker thread/g).length, 1);
  });

  test(`a job that renews in time causes no warning if the worker fails because ${trouble}`, async () => {
    const output = await runProgram(`${source}
      const client = new Client({ onWarning: (warning) => console.log(warning.message), ttlMs: 600000 });
      console.log(await client.runJob("${newName()}", { holdMs: ${holdMs} }, () => failed));`);
    assert.equal(output, "true");
  });
}

for (const [freeMB, want] of process.platform === "linux" ? [[24, "warning\ntrue"], [600, "online\ntrue"]] : []) {
  test(`a job runs with ${freeMB} MB of free address space`, async () => {
    // Otherwise glibc reserves 64 MB for each of Node's threads at its first work, which may follow the measurement.
    const oneArena = { MALLOC_ARENA_MAX: "1" };
    const output = await runProgram(`
      const status = require("node:fs").readFileSync("/proc/self/status", "latin1");
      const limit = /VmSize:\\s+(\\d+)/.exec(status)[1] * 1024 + ${freeMB << 20};
      require("node:child_process").execFileSync("prlimit", ["--pid=" + process.pid, "--as=" + limit]);
      let settle;
      const settled = new Promise((resolve) => (settle = resolve));
      process.on("worker", (worker) => worker.on("online", () => settle("online")));
      const client = new Client({ onWarning: () => settle("warning"), ttlMs: 1000 });
      const work = () => (${BLOCK}, settled.then(console.log));
      console.log(await client.runJob("${newName()}", { holdMs: ${holdMs} }, work));`, oneArena);
    assert.equal(output, want);
  });
}
