// A program for the JavaScript client of v0.3.0. Arguments: the client's module, and the URL of a node.
import assert from "node:assert/strict";

const { Client } = await import(process.argv[2]);
const [ann, bob] = ["ann", "bob"].map((owner) => new Client({ addrs: process.argv[3], owner }));

const firstToken = await ann.request(["js/a", "other/b"], async (both) => {
  assert.equal((await bob.state("js/a")).holders[0].token, both.tokens[0]);
  await bob.request("js/a", { ifAvailable: true }, (lock) => assert.equal(lock, null));
  return both.tokens[0];
});
await bob.request("js/a", { supersede: true }, (later) => assert.ok(later.token > firstToken));

const together = (name, options, check) =>
  ann.request(name, options, (one) => bob.request(name, options, (two) => check(one, two)));
await together("js/a", { mode: "shared" }, async () => assert.equal((await ann.state("js/a")).holders_count, 2));
await together("js/gpu", { pool: ["x", "y"] }, (one, two) => {
  assert.deepEqual([one.resource, two.resource].sort(), ["x", "y"]);
});
await Promise.all([ann.close(), bob.close()]);
