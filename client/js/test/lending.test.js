"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { Claim, Turn, giveBack } = require("../src/lending");

const CHILDREN = 500;
const FURTHER_LOCK = new Map();

const newRoot = (name, grant = {}) => new Claim(grant, name, 1, "exclusive", null);
const claimsOf = (...claims) => new Map(claims.map((claim) => [claim.name, claim]));
const times = (count, make) => Array.from({ length: count }, (_, i) => make(i));

/** Queues turns, and records those that begin. */
class Children {
  constructor() {
    this.running = [];
    this.order = [];
  }

  add(label, lenders, innermost) {
    return new Turn(lenders, "exclusive", innermost, (claims) => {
      this.order.push(label);
      this.running.push(claims);
    });
  }

  drain() {
    while (this.running.length > 0) {
      giveBack(this.running.shift());
    }
  }
}

test("the pause grows with each lender that has been outlived, once the root has ended", () => {
  const grant = { isFinished: false };
  const path = [newRoot("a", grant)];
  times(7, (i) => path.push(path[i].addChild("exclusive")));
  const pauses = path.slice(0, -1).map((claim) => {
    grant.isFinished = true;
    giveBack([claim]);
    return path.at(-1).pauseMs;
  });
  assert.deepEqual(pauses, [0, 10, 100, 1000, 10000, 60000, 60000]);
  grant.isFinished = false;
  assert.equal(path.at(-1).pauseMs, 0);
});

test("a borrower that has ended before its lender adds no generation", () => {
  const root = newRoot("a", { isFinished: true });
  const middle = root.addChild("exclusive");
  const leaf = middle.addChild("exclusive");
  giveBack([middle]);
  giveBack([root]);
  assert.equal(leaf.pauseMs, 0);
});

test("those who may overtake a blocked turn begin in the order of their arrival", () => {
  const [[a, b, c], children] = [["a", "b", "c"].map((name) => newRoot(name)), new Children()];
  const [holdsA, holdsB] = [a.addChild("exclusive"), b.addChild("exclusive")];
  children.add("first", [a, b], claimsOf(a, b));
  children.add("plain", [a], claimsOf(a, b));
  [[a, b], [a], [a, c], [a], [c, a]].forEach((lenders, i) => children.add(i, lenders, FURTHER_LOCK));
  giveBack([holdsA]);
  children.drain();
  giveBack([holdsB]);
  children.drain();
  assert.deepEqual(children.order, [1, 2, 3, 4, "first", "plain", 0]);
});

// Both names are lent when a case begins. Then "a" comes back, and "b" only after all who can do without it.
for (const [description, { add, isCancelled }] of Object.entries({
  "children": { add: (children, a) => children.add(0, [a], claimsOf(a)) },
  "children of two names": { add: (children, a, b) => children.add(0, [a, b], claimsOf(a, b)) },
  "cancelled children": { add: (children, a, b) => children.add(0, [a, b], FURTHER_LOCK), isCancelled: true },
  "children with a further lock": { add: (children, a, b, i) => children.add(0, i % 2 ? [a] : [a, b], FURTHER_LOCK) },
  "children that borrow their further lock too": {
    add: (children, a, b, i) => children.add(0, [a, i === 0 ? b : newRoot("own")], FURTHER_LOCK),
  },
  "children that wait for different names, beside others that pass them": {
    add: (children, a, b, i) => children.add(0, i < CHILDREN / 2 ? [a, b, newRoot("own")] : [a], FURTHER_LOCK),
  },
})) {
  test(`the turns of ${description} take linear time`, (t) => {
    const checks = t.mock.method(Turn.prototype, "findBlocker").mock;
    const [a, b, children] = [newRoot("a"), newRoot("b"), new Children()];
    const [holdsA, holdsB] = [a.addChild("exclusive"), b.addChild("exclusive")];
    const turns = times(CHILDREN, (i) => add(children, a, b, i));
    giveBack([holdsA]);
    children.drain();
    if (isCancelled) {
      turns.forEach((turn) => turn.cancel());
    }
    giveBack([holdsB]);
    children.drain();
    assert.equal(children.order.length, isCancelled ? 0 : CHILDREN);
    assert.ok(checks.callCount() <= 6 * CHILDREN, `${checks.callCount()} checks`);
  });
}
