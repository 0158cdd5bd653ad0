"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { now } = require("../src/clock");
const { Grant } = require("../src/grant");
const { Renewer } = require("../src/renewer");

/** Returns a grant, and a function that applies a late result for its first secret and says if the deadline moves. */
function newGrant() {
  const began = now();
  const grant = new Grant({ names: ["a"], locks: [], ttlMs: 600000, holdMs: 0 }, "x", []);
  grant.extend(began, { expires_in_ms: 600000 });
  const renewer = new Renewer(null, 600000, assert.ifError);
  const arrives = (sentAfterMs, result) => {
    const { deadline } = grant;
    renewer.handleLateSuccess([grant], ["x"], { sentAt: began + sentAfterMs, body: { results: [result] } });
    return grant.deadline !== deadline;
  };
  return { grant, began, arrives };
}

test("a late response counts from its request, and takes no promise back", () => {
  const { grant, began, arrives } = newGrant();
  assert.ok(arrives(1000, { expires_in_ms: 700000 }));
  assert.equal(Math.round(grant.deadline - began), 686900);
  assert.ok(!arrives(2000, { expires_in_ms: 1000 }));
  assert.ok(!arrives(3000, { code: "unavailable" }));
  assert.ok(!grant.lost && !grant.isFailing);
});

test("a later request or a new secret outdates a late response", () => {
  const { grant, arrives } = newGrant();
  assert.ok(!arrives(-1000, { expires_in_ms: 700000, lease: "older" }));
  assert.ok(arrives(1000, { expires_in_ms: 700000, lease: "new" }));
  assert.ok(!arrives(2000, { expires_in_ms: 800000, lease: "older" }));
  assert.ok(!arrives(2000, { code: "lease_not_found" }));
  assert.deepEqual([grant.lease, grant.lost], ["new", null]);
});

test("a late response reports a loss, and undoes none", () => {
  const { grant, arrives } = newGrant();
  assert.ok(!arrives(1000, { expires_in_ms: 700000, lost: [{ reason: "forced" }] }));
  assert.ok(!arrives(2000, { expires_in_ms: 700000 }));
  assert.match(grant.lost.message, /forced/);
});

test("a late response is too late after the deadline", () => {
  const { grant, arrives } = newGrant();
  grant.deadline = now();
  assert.ok(!arrives(1000, { expires_in_ms: 700000 }));
  assert.match(grant.lost.message, /not renewed in time/);
});
