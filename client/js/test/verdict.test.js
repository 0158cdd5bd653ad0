"use strict";

// Most nodes are fakes, so that they can also give verdicts that no current node gives.

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { Cancellation } = require("../src/cancellation");
const { Failure } = require("../src/failure");
const { parseName } = require("../src/options");
const { Session } = require("../src/session");
const { checkRefusal } = require("../src/verdict");
const { listen, newClient, newName, startProxy } = require("./helpers");

const holdMs = 3600000;
const pending = (recheck, pauseMs = 1) => ({ harmless: true, recheck, retry_after_ms: pauseMs });
const refusal = (job) => [409, { code: "lock_held", holders: [{ owner: "other" }], job }];
const state = (job, name = "a/b") => [200, { ...parseName(name), job }];

/** Starts a node that gives the responses in turn, and then repeats the last one. */
async function startFake(t, ...responses) {
  const requests = [];
  const addr = await listen(t, ({ method, url, headers }, response) => {
    const [status, body] = responses[Math.min(requests.length, responses.length - 1)];
    requests.push(`${method} ${url} ${headers["lockd-job"]}`);
    response.writeHead(status).end(JSON.stringify(body));
  });
  return { addr, requests };
}

function runJob(t, addrs, name = "a/b") {
  return newClient(t, { addrs }).runJob(name, { holdMs }, assert.fail);
}

test("only harmless decides", async (t) => {
  assert.equal(await runJob(t, (await startFake(t, refusal({ verdict: "new", harmless: true }))).addr), false);
  for (const harmless of [false, undefined, "true", 1]) {
    const { addr } = await startFake(t, refusal({ verdict: "busy", harmless, detail: "a/b is frozen" }));
    await assert.rejects(runJob(t, addr), { name: "JobBlockedError", message: "a/b is frozen" });
  }
});

test("behind a proxy that drops Lockd-Job, a refused job fails and names the header", async (t) => {
  const [addrs, name] = [await startProxy(t, () => false), newName()]; // it passes only Idempotency-Key
  assert.equal(await newClient(t, { addrs }).runJob(name, { holdMs }, () => {}), true);
  await assert.rejects(runJob(t, addrs, name), { name: "JobBlockedError", message: /header Lockd-Job/ });
});

test("only a job requests a verdict", async (t) => {
  const { addr, requests } = await startFake(t, refusal());
  await newClient(t, { addrs: addr }).request("a/b", { holdMs, ifAvailable: true }, () => {});
  assert.deepEqual(requests, ["POST /v1/multilock/acquire undefined"]);
});

test("rechecks read the lock, and outlast failures", async (t) => {
  const name = "a/b/c";
  const failures = [[503, { code: "unavailable" }], [429, { code: "quota_exceeded" }], [501, {}], state(undefined)];
  const { addr, requests } = await startFake(
    t, refusal(pending("one")), state(pending("two"), name), ...failures, state({ detail: "it has died" }, name),
  );
  await assert.rejects(runJob(t, addr, name), { name: "JobBlockedError", message: "it has died" });
  const recheck = "GET /v1/namespaces/a/locks/-?lock=b%2Fc";
  const rechecks = [`${recheck} one`, ...Array(5).fill(`${recheck} two`)];
  assert.deepEqual(requests, ["POST /v1/multilock/acquire hold=3600000ms", ...rechecks]);
});

test("a recheck leaves an address that gives no verdict", async (t) => {
  const dropping = await startFake(t, refusal(pending("one")), state(undefined));
  const passing = await startFake(t, state({ harmless: true }));
  assert.equal(await runJob(t, [dropping.addr, passing.addr]), false);
});

test("a definite refusal or another lock's state blocks the job", async (t) => {
  const refusals = [400, 401, 403, 404].map((status) => [status, { code: "refused" }]);
  for (const response of [...refusals, state({ harmless: true }, "a/-")]) {
    const { addr } = await startFake(t, refusal(pending("one")), response, state({ harmless: true }));
    const message = /cannot tell whether the other run is alive: (refused|the response is about another lock)/;
    await assert.rejects(runJob(t, addr), { name: "JobBlockedError", message });
  }
});

test("rechecks without a verdict end at the outage limit", async (t) => {
  const session = new Session({ addrs: (await startFake(t, state(undefined))).addr });
  t.after(() => session.close());
  const held = new Failure(session.transport.nodes.choose(), ...refusal(pending("one"))).toError("lock a/b");
  const check = checkRefusal(session.transport, "a/b", held, 100, new Cancellation());
  await assert.rejects(check, { name: "JobBlockedError", message: /cannot tell whether the other run is alive/ });
});

test("the signal and close() end the rechecks", async (t) => {
  for (const isClosed of [false, true]) {
    const controller = new AbortController();
    const addrs = await listen(t, ({ method }, response) => {
      const [status, body] = method === "POST" ? refusal(pending("one")) : state(pending("two", holdMs));
      response.writeHead(status).end(JSON.stringify(body));
      if (method === "GET") {
        setTimeout(() => (isClosed ? client.close() : controller.abort()), 50);
      }
    });
    const client = newClient(t, { addrs });
    const call = client.runJob("a/b", { holdMs, signal: controller.signal }, assert.fail);
    await assert.rejects(call, { name: isClosed ? "ClientClosedError" : "AbortError" });
  }
});
