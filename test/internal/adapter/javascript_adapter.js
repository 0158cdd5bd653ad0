// The adapter of the JavaScript client. docs/design/testing.md specifies the protocol.
"use strict";

const { once } = require("events");
const readline = require("readline");
const { isDeepStrictEqual } = require("util");
const { Client, LockHeldError, LockLostError, SupersededError } = require("../../../client/js");

/** @typedef {{wait_ms?: number, limit?: number, pool?: string[], permits?: number, supersede?: boolean}} Terms */
/** @typedef {{owner?: string, ttl_ms?: number, hold_ms?: number, metadata?: Record<string, string>}} LeaseTerms */
/** @typedef {{id: number, op: string, locks: string[], any?: boolean, bare?: boolean, brief?: boolean}} Call */
/** @typedef {{exit_status?: number, reason?: string}} Report */
/** @typedef {Call & Terms & LeaseTerms & Report} Command */

/**
 * What check, release and cancel do, for each acquire that is not done.
 * @type {Map<number, Record<string, () => void>>}
 */
const attempts = new Map();

/** @type {Client | undefined} */
let client;

/** The first call creates the client, and so reports a bad setting. */
function getClient() {
  const { ADAPTER_OWNER: owner, ADAPTER_TTL_MS: ttlMs, ADAPTER_TOKEN: token } = process.env;
  client = client || new Client({ owner, ttlMs: Number(ttlMs), token });
  return client;
}

/**
 * @param {number} id
 * @param {string} event
 * @param {object} [fields]
 */
function emit(id, event, fields) {
  console.log(JSON.stringify({ id, event, ...fields }));
}

/** @param {Command} command */
async function hold(command) {
  const { id, locks, limit, pool, permits, supersede, owner, metadata } = command;
  const controller = new AbortController();
  /** @type {Record<string, () => void>} */
  const ops = { cancel: () => controller.abort() };
  attempts.set(id, ops);
  const options = {
    signal: controller.signal, limit, slots: limit !== undefined, pool, permits, supersede, owner, metadata,
    waitMs: command.wait_ms, ttlMs: command.ttl_ms, holdMs: command.hold_ms, any: command.any,
  };
  const work = async (/** @type {import("../../../client/js").Lock} */ lock) => {
    emit(id, "granted", { tokens: lock.tokens, slots: lock.slots, resources: lock.resources });
    ops.check = () => emit(id, "checked", { held: !lock.signal.aborted });
    const isLost = await new Promise((resolve) => {
      ops.release = () => resolve(false);
      lock.signal.addEventListener("abort", () => resolve(true));
    });
    if (isLost) {
      emit(id, "lost");
    } else if (command.exit_status !== undefined) {
      lock.report(command.exit_status, command.reason);
    }
  };
  if (command.bare) {
    const lock = await getClient().acquire(locks, options);
    await work(lock);
    await lock[Symbol.asyncDispose]();
  } else {
    await getClient().request(locks, options, work);
  }
}

/** @param {Command} command */
async function watch({ locks, metadata }) {
  for await (const { holders } of getClient().watch(locks[0])) {
    if (holders.some((holder) => isDeepStrictEqual(holder.metadata, metadata))) {
      return holders.map((holder) => holder.token);
    }
  }
  throw new Error("the watch has ended without an error");
}

/** @param {Command} command */
async function call(command) {
  try {
    let tokens;
    if (command.op === "acquire") {
      await hold(command);
    } else if (command.op === "state") {
      tokens = (await getClient().state(command.locks[0])).holders.map((holder) => holder.token);
    } else if (command.op === "lead") {
      const { locks, metadata, brief } = command;
      await getClient().lead(locks[0], { metadata }, (lock) => brief || once(lock.signal, "abort"));
    } else if (command.op === "watch") {
      tokens = await watch(command);
    } else {
      await getClient().close();
    }
    emit(command.id, "done", { outcome: "ok", tokens });
  } catch (error) {
    emit(command.id, "done", { outcome: outcomeOf(error), error: String(error) });
  }
  attempts.delete(command.id);
}

/** @param {unknown} error */
function outcomeOf(error) {
  if (error instanceof LockHeldError) {
    return "refused";
  }
  if (error instanceof SupersededError) {
    return "superseded";
  }
  return error instanceof LockLostError ? "lost" : "failed";
}

/** @param {Command} command */
function dispatch(command) {
  if (["acquire", "state", "lead", "watch", "close"].includes(command.op)) {
    call(command);
    return;
  }
  const ops = attempts.get(command.id);
  if (ops) {
    ops[command.op]();
  }
}

readline
  .createInterface({ input: process.stdin })
  .on("line", (line) => dispatch(JSON.parse(line)))
  .on("close", () => process.exit(0));
emit(0, "ready");
