"use strict";

// The programs run in processes of their own, because fake timers would also stop the test runner.

const assert = require("node:assert/strict");
const { execFile } = require("node:child_process");
const { describe, it } = require("node:test");
const { promisify } = require("node:util");
const { ADDR, newName } = require("./helpers");

// Each installs fake timers, and defines advance(ms).
const FAKES = {
  "node:test's mock timers": `
    const { timers } = require("node:test").mock;
    timers.enable();
    const advance = (ms) => timers.tick(ms);`,
  "the globals that Jest replaces": `
    let time = 0;
    for (const name of ["Timeout", "Interval", "Immediate"]) {
      globalThis["set" + name] = () => ({ ref() { return this; }, unref() { return this; } });
      globalThis["clear" + name] = () => {};
    }
    globalThis.queueMicrotask = () => {};
    Object.defineProperty(globalThis, "performance", { value: { now: () => time } });
    Date.now = () => time;
    process.hrtime.bigint = () => BigInt(time * 1e6);
    const advance = (ms) => (time += ms);`,
};

const LOAD = `const { Client } = require(${JSON.stringify(require.resolve(".."))});`;

// Only a renewal, and so a real timer, moves the lock's deadline.
const WORK = `
  const { threadOffset } = require(${JSON.stringify(require.resolve("../src/clock"))});
  const [name, job] = process.argv.slice(1), client = new Client({ ttlMs: 6000 }), other = new Client();
  const { Grant } = require(${JSON.stringify(require.resolve("../src/grant"))}), { extend } = Grant.prototype;
  const renewal = () => new Promise((resolve) => {
    Grant.prototype.extend = function (...args) { resolve(); return extend.apply(this, args); };
  });
  client.request(name, async (lock) => {
    const offset = threadOffset();
    advance(86400000);
    console.log("shared clock", Math.abs(threadOffset() - offset) < 60000);
    console.log(await other.request(name, { waitMs: 200 }, () => "granted twice").catch((error) => error.code));
    await renewal();
    console.log("lost", lock.signal.aborted);
  }).then(async () => {
    console.log("ran", await client.runJob(job, { holdMs: 3600000 }, () => {}));
    await Promise.all([client.close(), other.close()]);
    console.log("closed");
  });`;

// Other systems than Linux notice sleep by the time of day, which the fakes move.
describe("calls and renewals use real time", { concurrency: 4 }, () => {
  for (const platform of ["linux", "darwin"]) {
    for (const [fake, install] of Object.entries(FAKES)) {
      for (const [when, start] of Object.entries({ before: install + LOAD, after: LOAD + install })) {
        it(`on ${platform}, with ${fake} installed ${when} the client is loaded`, async () => {
          const program = `Object.defineProperty(process, "platform", { value: "${platform}" }); ${start} ${WORK}`;
          const options = { env: { ...process.env, LOCKD_ADDR: ADDR }, timeout: 60000 };
          const args = ["-e", program, newName(), newName()];
          const { stdout } = await promisify(execFile)(process.execPath, args, options);
          assert.equal(stdout, "shared clock true\nlock_held\nlost false\nran true\nclosed\n");
        });
      }
    }
  }
});
