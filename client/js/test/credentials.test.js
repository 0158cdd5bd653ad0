"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const { test } = require("node:test");
const { inspect } = require("node:util");
const { Client } = require("..");
const { ADDR, newClient, newName, startProxy, until, withVariables, writeFile } = require("./helpers");

const { TEST_SECURE_ADDR: addrs, TEST_CA: caFile, TEST_CERT: certFile, TEST_KEY: keyFile } = process.env;
const token = fs.readFileSync(process.env.TEST_TOKEN_FILE, "utf8").trim();

const takesLock = async (client) => assert.ok(await client.request(newName(), Boolean));

test("a secured node needs a token or a certificate", async (t) => {
  await assert.rejects(newClient(t, { addrs, caFile }).request("a/b", assert.fail), { status: 401 });
  await takesLock(newClient(t, { addrs, caFile, token }));
  await takesLock(newClient(t, { addrs, caFile, certFile, keyFile }));
  const [ca, cert, key] = [caFile, certFile, keyFile].map((file) => fs.readFileSync(file));
  await takesLock(newClient(t, { addrs, tls: { ca, cert, key } }));
});

test("variables and files work as people write them", async (t) => {
  const utf16 = Buffer.from(`\ufeff${token}\r\n`, "utf16le");
  for (const variables of [
    { LOCKD_TOKEN: ` "bearer ${token}"\n` },
    { LOCKD_TOKEN: `Bearer '${token}'` },
    { LOCKD_TOKEN_FILE: writeFile(t, `\ufeff${token}\r\n`) },
    { LOCKD_TOKEN_FILE: writeFile(t, utf16) },
    { LOCKD_TOKEN_FILE: writeFile(t, Buffer.from(utf16).swap16()), LOCKD_TOKEN: "lockd_other" },
    { LOCKD_CLIENT_CERT: certFile, LOCKD_CLIENT_KEY: keyFile, LOCKD_TOKEN: "17,4" },
  ]) {
    const all = { LOCKD_ADDR: `\ufeff"${addrs}/"\r\n`, LOCKD_CACERT: caFile, ...variables };
    await takesLock(withVariables(all, () => newClient(t, { addrs: undefined })));
  }
});

test("unusable settings fail immediately, with their name and without their value", (t) => {
  for (const [message, variables, options] of [
    [/^LOCKD_TOKEN does not have/, { LOCKD_TOKEN: "secret" }],
    [/^LOCKD_TOKEN does not have/, { LOCKD_TOKEN: "lockd_secret\nmore" }],
    [/LOCKD_TOKEN_FILE does not name/, { LOCKD_TOKEN_FILE: "lockd_secret", LOCKD_TOKEN: token }],
    [/LOCKD_TOKEN_FILE does not have/, { LOCKD_TOKEN_FILE: writeFile(t, "\n"), LOCKD_TOKEN: token }],
    [/unencrypted/, { LOCKD_TOKEN: "lockd_secret" }, { addrs: "lockd.invalid:1" }],
    [/unencrypted/, {}, { addrs: "127.lockd.invalid:1", token: "lockd_secret" }],
    [/LOCKD_CACERT has no certificate/, { LOCKD_CACERT: writeFile(t, "secret") }],
    [/LOCKD_CLIENT_CERT: .* needs both/, { LOCKD_CLIENT_CERT: certFile }],
    [/tls.key: .* unusable/, {}, { certFile, tls: { key: "secret" } }],
    [/address 2 of LOCKD_ADDR/, { LOCKD_ADDR: `${ADDR},me:secret@host:port` }, { addrs: undefined }],
    [/address 1 of the option addrs/, {}, { addrs: "http://me:1/secret@host" }],
    [/address 1 of the option addrs/, {}, { addrs: "ftp://me:secret@host" }],
    [/addrs has no address/, {}, { addrs: [] }],
    [/ttlMs must be/, {}, { ttlMs: 30 }],
    [/no option ttl;/, {}, { ttl: 30000 }],
  ]) {
    assert.throws(() => withVariables(variables, () => new Client({ addrs, ...options })), (error) => {
      assert.match(error.message, message);
      assert.doesNotMatch(inspect(error), /secret/);
      return error instanceof TypeError;
    });
  }
});

test("printing a client shows no password", (t) => {
  assert.doesNotMatch(inspect(newClient(t, { addrs: `me:secret@${ADDR}` }), { depth: null }), /secret|Basic/);
});

test("a replaced token file is used, and the old token while the file is empty", async (t) => {
  let header;
  const proxy = await startProxy(t, (request) => {
    header = request.headers.authorization;
  });
  const tokenFile = writeFile(t, "lockd_old");
  const warnings = [];
  const client = newClient(t, { addrs: proxy, tokenFile, onWarning: (warning) => warnings.push(warning) });
  fs.writeFileSync(tokenFile, "");
  await until(async () => await client.state("a/b") && warnings.length > 0);
  assert.equal(header, "Bearer lockd_old");
  fs.writeFileSync(tokenFile, "lockd_new");
  await until(async () => await client.state("a/b") && header === "Bearer lockd_new");
  assert.equal(warnings.length, 1);
});
