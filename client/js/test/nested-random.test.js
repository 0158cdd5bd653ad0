"use strict";

// Random trees of nested calls. The transport is replaced, so that a seed decides the whole schedule, and a release is
// seen at the moment when it is sent.

const assert = require("node:assert/strict");
const { randomInt } = require("node:crypto");
const { test } = require("node:test");
const { setImmediate: nextTurn } = require("node:timers/promises");
const { Client, LockHeldError } = require("..");
const { now } = require("../src/clock");
const { Failure } = require("../src/failure");
const { Claim } = require("../src/lending");
const { Transport } = require("../src/transport");

const ROUNDS = 300;
const MAX_DEPTH = 5;
const NAMES = ["tests/a", "tests/b"];

/** Returns a function that yields integers below its argument. */
function newRandom(seed) {
  let state = seed;
  return (bound) => {
    state = (state * 48271) % 2147483647;
    return state % bound;
  };
}

/** One lock of two names, and the calls inside it. Some are not awaited, and some give up. */
class Round {
  constructor(random) {
    this.random = random;
    this.client = new Client({ addrs: "127.0.0.1:1", ttlMs: 600000, onWarning() {} });
    this.awaitsAll = random(2) === 0;
    this.namesLenders = random(2) === 0;
    this.running = new Set();
    this.pending = [];
    this.problems = [];
    this.isGranted = false;
    this.hasOutermostEnded = false;
    this.releases = 0;
    this.borrowers = 0;
  }

  /** Grants the first request. Later ones come from calls that could no longer borrow, and end with an error. */
  respond(node, { path, body }) {
    const outcome = { node, sentAt: now(), failure: null, body: {} };
    if (path.endsWith("/release")) {
      this.releases++;
      this.expect(this.running.size === 0, "a release while the lock is in use");
      return outcome;
    }
    if (this.isGranted) {
      this.expect(this.hasOutermostEnded, "a request although the lock could be borrowed");
      return { ...outcome, failure: new Failure(node, 400, { code: "not_lent" }) };
    }
    this.isGranted = true;
    const grants = body.locks.map((name) => ({ ...name, token: 1 }));
    return { ...outcome, body: { lease: "lease", grants, expires_in_ms: 600000 } };
  }

  expect(condition, problem) {
    if (!condition) {
      this.problems.push(problem);
    }
  }

  async run() {
    await this.client.request(NAMES, async (lock) => {
      await this.work(lock, []);
      this.hasOutermostEnded = true;
    });
    while (this.pending.length > 0) {
      await this.pending.pop();
    }
    this.expect(this.releases === 1, `${this.releases} releases after the last user`);
    await this.client.close();
  }

  async pause() {
    for (let steps = this.random(4); steps > 0; steps--) {
      await (this.random(2) === 0 ? nextTurn() : null);
    }
  }

  async work(lock, ancestors) {
    const call = { lock, ancestors };
    this.expect(this.releases === 0 && !lock.signal.aborted, "a call begins without the lock");
    for (const other of this.running) {
      const haveCommonName = lock.names.some((name) => other.lock.names.includes(name));
      const areBothShared = lock.mode === "shared" && other.lock.mode === "shared";
      const mayOverlap = !haveCommonName || areBothShared || ancestors.includes(other);
      this.expect(mayOverlap, `parallel calls at the depths ${ancestors.length} and ${other.ancestors.length}`);
    }
    this.running.add(call);
    this.borrowers += ancestors.length > 0 ? 1 : 0;
    const count = ancestors.length < MAX_DEPTH ? this.random(4) : 0;
    const children = Array.from({ length: count }, () => this.startChild(call));
    this.pending.push(...children);
    await Promise.all([this.pause(), ...children.filter(() => this.awaitsAll || this.random(3) > 0)]);
    this.expect(!lock.signal.aborted, "a signal has aborted");
    this.running.delete(call);
  }

  async startChild(parent) {
    await this.pause();
    const { names, mode } = parent.lock;
    const stop = new AbortController();
    if (this.random(8) === 0) {
      this.pause().then(() => stop.abort());
    }
    const options = {
      ...(this.namesLenders ? { inside: parent.lock } : { reentrant: true }),
      mode: this.random(4) === 0 ? "shared" : mode,
      signal: stop.signal,
      waitMs: this.random(8) === 0 ? 0 : undefined,
    };
    const wanted = this.random(2) === 0 ? names : names[this.random(names.length)];
    try {
      await this.client.request(wanted, options, (lock) => this.work(lock, [...parent.ancestors, parent]));
    } catch (error) {
      const isRefusedTry = error instanceof LockHeldError && options.waitMs === 0;
      this.expect(isRefusedTry || error === stop.signal.reason || error.code === "not_lent", error.stack);
    }
  }
}

test("parallel calls at any depth exclude each other, and the release follows the last user", async (t) => {
  const seed = Number(process.env.TEST_SEED) || randomInt(1, 2147483647);
  t.diagnostic(`TEST_SEED=${seed}`);
  const random = newRandom(seed);
  let round;
  let borrowers = 0;
  t.mock.getter(Claim.prototype, "pauseMs", () => 0); // a timer would take the schedule out of the seed's hands
  t.mock.method(Transport.prototype, "send", async (node, request) => round.respond(node, request));
  for (let i = 0; i < ROUNDS; i++) {
    round = new Round(random);
    await round.run();
    assert.deepEqual(round.problems, [], `TEST_SEED=${seed}, round ${i}`);
    borrowers += round.borrowers;
  }
  assert.ok(borrowers > ROUNDS);
});
