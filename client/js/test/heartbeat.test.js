"use strict";

// Work that blocks the event loop. It runs in other processes, and blocks until this one ends their input.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const os = require("node:os");
const path = require("node:path");
const { text } = require("node:stream/consumers");
const { test } = require("node:test");
const { Transport } = require("../src/transport");
const {
  ADDR, aborted, forceRelease, newClient, newName, runProgram, startProxy, until, writeFile,
} = require("./helpers");

const holdMs = 3600000;
const ttlMs = 6000; // a worker must start within two thirds of it, also on a busy machine
// With the shortest TTL, this blocks the event loop for so long that the job needs the worker.
const BLOCK = "Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)";
// Makes the worker fail at its start, by giving it a program that throws.
const CRASH = `
  require(${JSON.stringify(require.resolve("../src/worker-source"))}).text = "throw new Error('crash')";
  const failed = new Promise((resolve) => process.on("worker", (worker) => worker.on("error", resolve)));`;

/**
 * Runs a call of `client` for `name`, and resolves once its work has begun. `finish` lets `block` return, and resolves
 * to the call's outcome.
 */
async function startBlocked(t, name, call, { client = {}, prelude = "", env = {} } = {}) {
  const program = `const { Client } = require(${JSON.stringify(path.join(__dirname, ".."))});
    const [fs, options] = [require("node:fs"), ${JSON.stringify({ addrs: ADDR, ttlMs, ...client })}];
    ${prelude}
    const [client, name] = [new Client(options), "${name}"];
    const block = (lock) => {
      fs.writeSync(2, "begun");
      fs.readFileSync(0);
      if (lock.signal.aborted) {
        console.log("lost");
      }
    };
    ${call}.then(console.log, (error) => console.log(error.name));`;
  const child = spawn(process.execPath, ["-e", program], { env: { ...process.env, ...env } });
  t.after(() => child.kill("SIGKILL"));
  const output = text(child.stdout);
  assert.equal(String((await once(child.stderr, "data"))[0]), "begun");
  return { child, finish: async () => (child.stdin.end(), (await output).trim()) };
}

function startBlockedJob(t, name, { job = {}, ...rest } = {}) {
  return startBlocked(t, name, `client.runJob(name, ${JSON.stringify({ holdMs, ...job })}, block)`, rest);
}

/** Checks that a rival does not get a lock for longer than its TTL, and than the short holds of these tests. */
function assertKept(rival, name) {
  return assert.rejects(rival.request(name, { waitMs: 2 * ttlMs }, () => {}), { code: "lock_held" });
}

/** Waits until the holder of a lock has renewed it. */
async function untilHeard(client, name) {
  const silences = [];
  await until(async () => {
    silences.push((await client.state(name)).holders[0].heard_ms || 0);
    return silences.at(-1) < silences.at(-2);
  });
}

test("the worker needs none of the package's files, which an archive would hide from it", async (t) => {
  const [rival, name] = [newClient(t), newName()];
  const copy = fs.mkdtempSync(path.join(os.tmpdir(), "lockd-"));
  t.after(() => fs.rmSync(copy, { recursive: true, force: true }));
  fs.cpSync(path.join(__dirname, "../src"), copy, { recursive: true });
  const prelude = `const copy = ${JSON.stringify(copy)};
    const { Client: CopiedClient } = require(copy);
    fs.rmSync(copy, { recursive: true });`;
  const call = "new CopiedClient(options).request(name, block).then(() => 'kept')";
  const { finish } = await startBlocked(t, name, call, { prelude });
  await assertKept(rival, name);
  assert.equal(await finish(), "kept");
});

test("a blocked job is alive for other hosts until its process dies", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const { child } = await startBlockedJob(t, name);
  assert.equal(await client.runJob(name, { holdMs }, assert.fail), false);
  child.kill("SIGKILL");
  await once(child, "exit");
  await until(async () => (await client.state(name)).holders[0].heard_ms > ttlMs);
  await assert.rejects(client.runJob(name, { holdMs }, assert.fail), /has been silent/);
});

test("a blocked job keeps its lock beyond its hold", async (t) => {
  const [client, name] = [newClient(t), newName()];
  const job = await startBlockedJob(t, name, { job: { holdMs: ttlMs + 1000 } });
  await assertKept(client, name);
  assert.equal(await job.finish(), "true");
});

for (const [kind, call] of Object.entries({
  "a callback": "client.request(name, block)",
  "work without a callback": "client.acquire(name).then((lock) => (block(lock), lock.release()))",
  "a lock whose lease still has its hold as the TTL": `client.request(name, { holdMs: ${ttlMs + 1000} }, block)`,
  "a borrower that outlives its lender": `client
    .request(name, { mode: "shared" }, () => client.acquire(name, { mode: "shared" }))
    .then((lock) => (block(lock), lock.release()))`,
  "a leader": "client.lead(name, (lock) => void (block(lock), client.close()))",
})) {
  test(`the worker renews ${kind}`, async (t) => {
    const [client, name] = [newClient(t), newName()];
    const holder = await startBlocked(t, name, `${call}.then(() => "kept")`);
    await assertKept(client, name);
    assert.equal(await holder.finish(), "kept");
  });
}

test("the worker renews many locks in one request", async (t) => {
  const batches = [];
  const addrs = await startProxy(t, (request, body) => void batches.push(JSON.parse(body).leases?.length));
  const call = `Promise.all(Array.from({ length: 50 }, (_, i) => client.acquire(name + i)))
    .then((locks) => (block(locks[0]), client.close()))`;
  const holder = await startBlocked(t, newName(), call, { client: { addrs, ttlMs: 2 * ttlMs } });
  await until(() => batches.includes(50));
  await holder.finish();
});

const POLL = `client.request(name, ({ signal }) => {
  fs.writeSync(2, "begun");
  while (!signal.aborted) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  }
}).catch((error) => error.message)`;

test("a blocked loop learns from the worker that its lock was taken away", async (t) => {
  const name = newName();
  const holder = await startBlocked(t, name, POLL);
  await forceRelease(name);
  assert.match(await holder.finish(), /^lost .* taken away/);
});

test("a blocked loop loses its lock if the worker cannot renew it", async (t) => {
  const addrs = await startProxy(t, ({ url }, body, response) => {
    return url.endsWith("/keepalive") && Boolean(response.writeHead(503).end());
  });
  const holder = await startBlocked(t, newName(), POLL, { client: { addrs } });
  assert.match(await holder.finish(), /^lost .* not renewed in time/);
});

test("a sleep of the machine does not extend the deadline that the worker has gained", async () => {
  const output = await runProgram(`
    const os = require("node:os");
    const { uptime } = os;
    await new Client({ ttlMs: ${ttlMs} }).request("${newName()}", ({ signal }) => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ${ttlMs + 500});
      console.log(signal.aborted);
      os.uptime = () => uptime() + 600;
      console.log(signal.aborted);
    }).catch((error) => console.log(error.code));`);
  assert.equal(output, "false\ntrue\nlock_lost");
});

test("a blocked loop takes over the secret that the worker has received", async (t) => {
  const [name, leases] = [newName(), []];
  const addrs = await startProxy(t, ({ url }, body, response) => {
    if (url.endsWith("/acquire")) {
      return false;
    }
    leases.push(JSON.parse(body).lease ?? JSON.parse(body).leases[0]);
    return Boolean(response.end(JSON.stringify({ results: [{ lease: "rotated", expires_in_ms: ttlMs }] })));
  });
  const holder = await startBlocked(t, name, "client.request(name, block)", { client: { addrs } });
  await until(() => leases.includes("rotated"));
  await holder.finish();
  assert.equal(leases.at(-1), "rotated"); // of the release
});

test("the worker adds no requests to an outage while the event loop runs", async (t) => {
  const ownRequests = t.mock.method(Transport.prototype, "send").mock;
  let allRequests = 0;
  const addrs = await startProxy(t, ({ url }, body, response) => {
    allRequests++;
    return url.endsWith("/keepalive") && Boolean(response.writeHead(503).end());
  });
  // A loaded machine must not pass for a blocked loop, which takes a thirtieth of the TTL.
  const lock = await newClient(t, { addrs, ttlMs: 24000 }).acquire(newName());
  await aborted(lock.signal);
  assert.ok(allRequests <= ownRequests.callCount(), `${allRequests} requests, of which ${ownRequests.callCount()} own`);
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

test("all clients share one worker, which starts with the first lock", async () => {
  const output = await runProgram(`
    let workers = 0;
    process.on("worker", () => workers++);
    await new Client().state("${newName()}");
    console.log(workers);
    await Promise.all([1, 2, 3].map((i) => new Client().request("${newName()}" + i, () => {})));
    await new Client().runJob("${newName()}", { holdMs: ${holdMs} }, () => {});
    console.log(workers);`);
  assert.equal(output, "0\n1");
});

test("a worker that has failed is not started again for each lock", async () => {
  const output = await runProgram(`${CRASH}
    let workers = 0;
    process.on("worker", () => workers++);
    const client = new Client();
    await client.request("${newName()}", () => failed);
    await client.request("${newName()}", () => {});
    console.log(workers);`);
  assert.equal(output, "1");
});

for (const [trouble, source] of Object.entries({
  "it crashes": CRASH,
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
    assert.match(output, /^tests[^]* without a worker thread, [^]*\ntrue\ntrue$/);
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
