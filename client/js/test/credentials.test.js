"use strict";

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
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
  const withMark = (file) => writeFile(t, `\ufeff${fs.readFileSync(file, "utf8")}`);
  for (const variables of [
    { LOCKD_TOKEN: ` "bearer ${token}"\n` },
    { LOCKD_TOKEN: `Bearer '${token}'` },
    { LOCKD_TOKEN_FILE: writeFile(t, `\ufeff${token}\r\n`), LOCKD_TOKEN: "lockd_other" },
    { LOCKD_CACERT: withMark(caFile), LOCKD_CLIENT_CERT: withMark(certFile), LOCKD_CLIENT_KEY: withMark(keyFile) },
    { LOCKD_CLIENT_CERT: certFile, LOCKD_CLIENT_KEY: keyFile, LOCKD_TOKEN: "17,4" },
  ]) {
    const all = { LOCKD_ADDR: `\ufeff"${addrs}/"\r\n`, LOCKD_CACERT: caFile, ...variables };
    await takesLock(withVariables(all, () => newClient(t, { addrs: undefined })));
  }
});

test("a directory's files may have a byte order mark, and one in UTF-16 is refused by name", async (t) => {
  const directory = path.dirname(writeFile(t, ""));
  const texts = { addresses: `# The nodes\r\n${addrs}\r\n`, token, "ca.pem": fs.readFileSync(caFile, "utf8") };
  const save = (name, encoding) => fs.writeFileSync(path.join(directory, name), `\ufeff${texts[name]}`, encoding);
  const connect = () => withVariables({ LOCKD_CLIENT_DIR: directory }, () => newClient(t, { addrs: undefined }));
  Object.keys(texts).forEach((name) => save(name, "utf8"));
  await takesLock(connect());
  for (const name of Object.keys(texts)) {
    save(name, "utf16le");
    const file = `${path.join(directory, name)} (LOCKD_CLIENT_DIR, read as UTF-8)`;
    assert.throws(connect, (error) => error instanceof TypeError && error.message.includes(file));
    save(name, "utf8");
  }
});

test("unusable settings fail immediately, with their name and without their value", (t) => {
  for (const [message, variables, options] of [
    [/^LOCKD_TOKEN does not have/, { LOCKD_TOKEN: "secret" }],
    [/^LOCKD_TOKEN does not have/, { LOCKD_TOKEN: "lockd_secret\nmore" }],
    [/LOCKD_TOKEN_FILE does not name/, { LOCKD_TOKEN_FILE: "lockd_secret", LOCKD_TOKEN: token }],
    [/file \(LOCKD_TOKEN_FILE, .* does not have/, { LOCKD_TOKEN_FILE: writeFile(t, "\n"), LOCKD_TOKEN: token }],
    [/unencrypted/, { LOCKD_TOKEN: "lockd_secret" }, { addrs: "lockd.invalid:1" }],
    [/unencrypted/, {}, { addrs: "127.lockd.invalid:1", token: "lockd_secret" }],
    [/file \(LOCKD_CACERT, .* has no certificate/, { LOCKD_CACERT: writeFile(t, "secret") }],
    [/LOCKD_CLIENT_CERT, .* needs both/, { LOCKD_CLIENT_CERT: certFile }],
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
