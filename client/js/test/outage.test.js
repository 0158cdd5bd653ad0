"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { test } = require("node:test");
const { listen, newClient, newName, startProxy, until, writeFile } = require("./helpers");

const { TEST_SECURE_ADDR: secureAddr, TEST_CA: caFile, TEST_TOKEN_FILE: tokenFile } = process.env;

// Each case waits for ten seconds, so they run together.
test("problems that last are reported", { concurrency: true }, (suite) => Promise.all([
  suite.test("errors and warnings give each node's failure, without the password", async (t) => {
    const broken = await listen(t, (request, response) => response.writeHead(502).end(request.headers.authorization));
    const refusing = process.env.TEST_REFUSING_ADDR;
    const warnings = [];
    const addrs = [`me:secret@${broken}`, `me:secret@${refusing}`];
    const client = newClient(t, { addrs, onWarning: (warning) => warnings.push(warning) });
    const waiting = assert.rejects(client.request("a/b", assert.fail), { code: "client_closed" });
    const calls = [client.state("a/b"), client.request("a/b", { ifAvailable: true }, assert.fail)];
    const errors = (await Promise.allSettled(calls)).map((result) => result.reason);
    const isAboutWait = (warning) => warning.message.startsWith("still trying to lock a/b");
    await until(() => warnings.some(isAboutWait));
    for (const { message } of [...errors, warnings.find(isAboutWait)]) {
      assert.ok(message.includes(`${broken}: 502 Bad Gateway`), message);
      assert.ok(message.includes(`${refusing}: connect ECONNREFUSED`), message);
      assert.doesNotMatch(message, /secret|Basic/);
    }
    await Promise.all([client.close(), waiting]);
  }),

  suite.test("an unconfirmed release is a warning, and the result is returned", async (t) => {
    const addrs = await startProxy(t, ({ url }) => url.endsWith("/release"));
    const warnings = [];
    const client = newClient(t, { addrs, onWarning: (warning) => warnings.push(warning.message) });
    assert.equal(await client.request(newName(), () => "result"), "result");
    assert.match(warnings.join(), /^release tests\/.*no response in time$/);
  }),

  suite.test("close names a callback that does not return", async (t) => {
    const warnings = [];
    const client = newClient(t, { onWarning: (warning) => warnings.push(warning.message) });
    const name = newName();
    await client.request(name, () => Promise.race([client.close(), until(() => warnings.length > 0)]));
    assert.match(warnings[0], new RegExp(`waits for the callbacks of ${name}`));
  }),

  suite.test("a node is trusted only once the CA file has its CA", async (t) => {
    const file = writeFile(t, fs.readFileSync(process.env.TEST_OTHER_CA));
    const client = newClient(t, { addrs: secureAddr, tokenFile, caFile: file });
    await assert.rejects(client.state("a/b"), /name the file of the right CA in LOCKD_CACERT/);
    fs.copyFileSync(caFile, file);
    assert.ok(await client.request(newName(), Boolean));
  }),

  suite.test("the certificate must have the name of the address, not its IP address", async (t) => {
    const lookup = (hostname, options, callback) => callback(null, [{ address: "127.0.0.1" }]);
    const named = (name) => newClient(t, { addrs: secureAddr.replace("127.0.0.1", name), tokenFile, caFile, lookup });
    assert.ok(await named("lockd.test").request(newName(), Boolean));
    await assert.rejects(named("other.test").state("a/b"), /does not match certificate/);
  }),
]));
