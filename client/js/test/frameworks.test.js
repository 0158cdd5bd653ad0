"use strict";

const assert = require("node:assert/strict");
const { AsyncLocalStorage } = require("node:async_hooks");
const http = require("node:http");
const { test } = require("node:test");
const { hold, newClient, newName, until } = require("./helpers");

test("instanceof matches the errors of another copy of the client", () => {
  const { messageOf, ...ours } = require("../src/errors");
  delete require.cache[require.resolve("../src/errors")];
  const theirs = require("../src/errors");
  assert.notEqual(theirs.messageOf, messageOf);
  for (const thrown of Object.keys(ours)) {
    const matches = Object.keys(ours).filter((name) => new theirs[thrown]("failed") instanceof ours[name]);
    assert.deepEqual(new Set(matches), new Set(["LockdError", thrown]));
  }
  for (const value of [null, undefined, "lock_held", new Error("failed"), { name: "LockdError" }]) {
    assert.equal(value instanceof ours.LockdError, false);
  }
  class AccountBusyError extends ours.LockHeldError {}
  assert.ok(new AccountBusyError("busy") instanceof AccountBusyError);
  assert.ok(new AccountBusyError("busy") instanceof theirs.LockHeldError);
  assert.equal(new ours.LockHeldError("busy") instanceof AccountBusyError, false);
});

test("an acquire is traced as part of its request, and a renewal as part of none", async (t) => {
  const trace = new AsyncLocalStorage();
  const traces = { acquire: [], keepalive: [] };
  const { request } = http;
  t.mock.method(http, "request", (options, ...rest) => {
    traces[options.path.split("/").pop()]?.push(trace.getStore());
    return request(options, ...rest);
  });
  const client = newClient(t, { ttlMs: 6000 });
  const first = await trace.run("first", () => hold(client, newName()));
  const second = await trace.run("second", () => hold(client, newName()));
  await first.release();
  await until(() => traces.keepalive.length > 0);
  await second.release();
  assert.deepEqual(new Set(traces.acquire), new Set(["first", "second"]));
  assert.deepEqual(new Set(traces.keepalive), new Set([undefined]));
});

test("a warning is emitted although Node takes it for no Error, as under Jest", async (t) => {
  const { emitWarning } = process;
  const messages = [];
  t.mock.method(process, "emitWarning", (warning) => {
    return typeof warning === "string" ? messages.push(warning) : emitWarning({ ...warning });
  });
  const client = newClient(t, { onWarning: undefined });
  const name = newName();
  await assert.rejects(client.request(name, () => client.request(name, { waitMs: 200 }, () => {})));
  await until(() => messages.some((message) => message.includes("may wait for itself")));
});
