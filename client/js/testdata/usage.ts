// What a user's compiler must accept and refuse. It has the installed declarations, and no types of Node.
import { Client, JobBlockedError, Lock, LockHeldError, LockdError, SupersededError } from "lockd";

export async function use(signal: AbortSignal, ifAvailable: boolean): Promise<void> {
  const client = new Client({ addrs: ["a:1", "b:1"], ttlMs: 5000, onWarning: (warning) => warning.code });
  const token: number = await client.request("a/b", async (lock) => lock.token);
  const tokens: readonly number[] = await client.request(["a", "b"], { signal, mode: "shared" }, (lock) => lock.tokens);
  const maybe: Lock | null = await client.request("a/b", { ifAvailable: true }, (lock) => lock);
  const owner: string = (await client.state("a/b")).holders[0].owner;
  const error: LockdError = new LockHeldError([token, tokens, maybe, owner].join());
  await client.lead("a/b", { signal }, (lock) => lock.signal.reason === error);
  const resource: string | undefined = await client.request("a/b", { pool: ["x", "y"] }, (lock) => lock.resource);
  const slots: readonly number[] = await client.request("a/b", { limit: 2, slots: true }, (lock) => lock.slots);
  const successor: string = new SupersededError([resource, slots].join()).supersededBy.owner;
  await client.request(successor, { supersede: true }, () => {});
  await (await client.acquire("a/b", { holdMs: 1000, owner: "me", ttlMs: 5000 }))[Symbol.asyncDispose]();
  await client.request("a/b", (lock) => lock.report(1, error));
  const ran: boolean = await client.runJob("a/b", { holdMs: 1000, retryable: true, signal }, (lock) => lock.token);
  const blocked: LockdError = new JobBlockedError(String(ran));
  for await (const state of client.watch("a/b", { signal })) {
    state.holders[0].metadata?.address.trim();
  }

  // @ts-expect-error: the lock may be null
  await (await client.acquire("a/b", { ifAvailable: true })).release();
  // @ts-expect-error: the lock may be null
  await client.request("a/b", { ifAvailable: true }, (lock) => lock.token);
  // @ts-expect-error: the lock may be null
  await client.request("a/b", { ifAvailable }, (lock) => lock.token);
  // @ts-expect-error: a job needs a hold
  await client.runJob("a/b", {}, () => blocked);
  // @ts-expect-error: a job waits for no holder
  await client.runJob("a/b", { holdMs: 1000, waitMs: 1000 }, () => {});
  // @ts-expect-error: there is no such mode
  await client.request("a/b", { mode: "read" }, () => {});
  // @ts-expect-error: there is no such option
  await client.request("a/b", { steal: true }, () => {});
  // @ts-expect-error: a pool is an array
  await client.request("a/b", { pool: "x,y" }, () => {});
  // @ts-expect-error: the status comes first
  await client.request("a/b", (lock) => lock.report("it has failed"));
  // @ts-expect-error: the result is a number
  const text: string = await client.request("a/b", (lock) => lock.token);
}
