"use strict";

const assert = require("node:assert/strict");
const test = require("node:test");
const { listen, newClient, newName, withVariables } = require("./helpers");

const clusterId = "A".repeat(24);

test("the option clusterId overrides the variable", async (t) => {
  const any = withVariables({ LOCKD_CLUSTER_ID: clusterId }, () => newClient(t, { clusterId: "" }));
  assert.ok(await any.request(newName(), Boolean));
  await assert.rejects(newClient(t, { clusterId }).request(newName(), Boolean), { code: "wrong_cluster" });
  assert.throws(() => newClient(t, { clusterId: "prod" }), /the option clusterId is malformed/);
});

test("the error of a proxy is retried although it names no cluster", async (t) => {
  let requests = 0;
  const addrs = await listen(t, (_, response) => {
    if (++requests === 1) {
      response.writeHead(502).end();
    } else {
      response.writeHead(409, { "Lockd-Cluster": clusterId }).end('{"code":"lock_held"}');
    }
  });
  assert.equal(await newClient(t, { addrs, clusterId }).request(newName(), { ifAvailable: true }, Boolean), false);
});
