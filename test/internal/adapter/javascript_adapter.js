// The adapter of the JavaScript client. README.md specifies the protocol.
"use strict";

const { AsyncResource } = require("async_hooks");
const { execFileSync } = require("child_process");
const { once } = require("events");
const fs = require("fs");
const os = require("os");
const path = require("path");
const readline = require("readline");
const { isDeepStrictEqual } = require("util");
const { Client, JobBlockedError, LockHeldError, LockLostError, SupersededError } = require("../../../client/js");

/** @typedef {{wait_ms?: number, limit?: number, pool?: string[], permits?: number, supersede?: boolean}} Terms */
/** @typedef {{owner?: string, ttl_ms?: number, hold_ms?: number, metadata?: Record<string, string>}} LeaseTerms */
/** @typedef {{id: number, op: string, locks: string[], any?: boolean, bare?: boolean, brief?: boolean}} Call */
/** @typedef {{exit_status?: number, reason?: string}} Report */
/** @typedef {{max_outage_ms?: number, overdue_after_ms?: number}} JobTimes */
/** @typedef {JobTimes & {retryable?: boolean, ending?: string, error_text?: string}} Job */
/** @typedef {{shared?: boolean, rank?: number}} Mode */
/** @typedef {{client?: number, encloses?: boolean, inside?: number}} Nesting */
/** @typedef {{trouble?: string, busy_ms?: number}} Trouble */
/** @typedef {Call & Terms & Mode & LeaseTerms & Report & Job & Nesting & Trouble} Command */

/** The error of a job's function, or of a block. */
class JobError extends Error {}

/**
 * What check, release and cancel do, for each acquire or job that is not done.
 * @type {Map<number, Record<string, () => void>>}
 */
const attempts = new Map();

/**
 * The asynchronous context of each call that encloses others.
 * @type {Map<number | undefined, AsyncResource>}
 */
const blocks = new Map();

/** @type {Client[]} */
const clients = [];

/** @type {{fifo: string, opens: Promise<fs.promises.FileHandle>[]} | null} What occupies libuv's thread pool. */
let poolTrouble = null;

/**
 * The first call creates its client, and so reports a bad setting.
 * @param {Command} command
 */
function clientOf({ client = 0 }) {
  const { ADAPTER_OWNER: owner, ADAPTER_TTL_MS: ttlMs, ADAPTER_TOKEN: token } = process.env;
  clients[client] = clients[client] || new Client({ owner, ttlMs: Number(ttlMs), token });
  return clients[client];
}

/**
 * @param {number} id
 * @param {string} event
 * @param {object} [fields]
 */
function emit(id, event, fields) {
  console.log(JSON.stringify({ id, event, ...fields }));
}

/**
 * The caller must be in the lock's callback, whose context later calls may need.
 * @param {Command} command
 * @param {import("../../../client/js").Lock} lock
 */
function reportGrant({ id, encloses }, lock) {
  const { tokens, slots, resources } = lock;
  if (encloses) {
    blocks.set(id, new AsyncResource("block"));
  }
  emit(id, "granted", { tokens, slots, resources });
}

/** @param {Command} command */
async function hold(command) {
  const { id, locks, limit, pool, permits, supersede, owner, metadata } = command;
  const controller = new AbortController();
  /** @type {Record<string, () => void>} */
  const ops = { cancel: () => controller.abort() };
  attempts.set(id, ops);
  if (command.max_outage_ms) { // the manual limits an acquire with its signal
    setTimeout(ops.cancel, (command.wait_ms || 0) + command.max_outage_ms);
  }
  /** @type {import("../../../client/js").RequestOptions & {ifAvailable?: false}} */
  const options = {
    signal: controller.signal, limit, slots: limit !== undefined, pool, permits, supersede, owner, metadata,
    waitMs: command.wait_ms, ttlMs: command.ttl_ms, holdMs: command.hold_ms, any: command.any, rank: command.rank,
    mode: command.shared ? "shared" : undefined,
  };
  /** @type {(block: (lock: import("../../../client/js").Lock) => Promise<void>) => Promise<void>} */
  const withLock = async (block) => {
    if (!command.bare) {
      return clientOf(command).request(locks, options, block);
    }
    const lock = await clientOf(command).acquire(locks, options);
    return block(lock).finally(() => lock[Symbol.asyncDispose]());
  };
  await withLock(async (lock) => {
    await work(command, ops, lock);
    if (command.ending === "error") {
      throw new JobError(command.error_text);
    }
  });
}

/**
 * Responds to checks until the release, or until the client says to stop.
 * @param {Command} command
 * @param {Record<string, () => void>} ops
 * @param {import("../../../client/js").Lock} lock
 */
async function work(command, ops, lock) {
  const { id } = command;
  reportGrant(command, lock);
  if (command.busy_ms) {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, command.busy_ms);
  }
  ops.check = () => emit(id, "checked", { held: !lock.signal.aborted });
  const isLost = await new Promise((resolve) => {
    ops.release = () => resolve(false);
    lock.signal.addEventListener("abort", () => resolve(true));
  });
  if (isLost) {
    emit(id, "lost");
  }
  if (command.exit_status !== undefined) {
    lock.report(command.exit_status, command.reason);
  }
}

/** @param {Command} command */
async function runJob(command) {
  const { id, locks, retryable, owner, metadata, ending } = command;
  const controller = new AbortController();
  /** @type {Record<string, () => void>} */
  const ops = { cancel: () => controller.abort() };
  attempts.set(id, ops);
  const options = {
    signal: controller.signal, retryable, owner, metadata,
    ttlMs: command.ttl_ms, holdMs: command.hold_ms || 0, maxOutageMs: command.max_outage_ms,
    overdueAfterMs: command.overdue_after_ms,
  };
  return clientOf(command).runJob(locks[0], options, async (lock) => {
    await work(command, ops, lock);
    switch (ending) {
      case "error":
        throw new JobError(command.error_text);
      case "panic":
        throw command.error_text;
      case "stop":
        throw lock.signal.reason;
      case "refusal":
        return clientOf(command).acquire(locks[1], { waitMs: 0 });
      case "generator":
        return (function* () { yield; })();
      case "async-generator":
        return (async function* () { yield; })();
      default:
        return undefined;
    }
  });
}

/** @param {Command} command */
async function lead(command) {
  const { locks, metadata, brief, encloses } = command;
  await clientOf(command).lead(locks[0], { metadata }, (lock) => {
    if (encloses) {
      reportGrant(command, lock);
    }
    return brief || once(lock.signal, "abort").then(() => emit(command.id, "lost"));
  });
}

/** @param {Command} command */
async function watch(command) {
  const { locks, metadata } = command;
  for await (const { holders } of clientOf(command).watch(locks[0])) {
    if (holders.some((holder) => isDeepStrictEqual(holder.metadata, metadata))) {
      return holders.map((holder) => holder.token);
    }
  }
  throw new Error("the watch has ended without an error");
}

/** Gives each thread of libuv's pool a FIFO to open, which blocks until that has a writer. Later work waits behind. */
function occupyPool() {
  const fifo = path.join(fs.mkdtempSync(path.join(os.tmpdir(), "lockd-adapter-")), "fifo");
  execFileSync("mkfifo", [fifo]);
  const length = Number(process.env.UV_THREADPOOL_SIZE) || 4;
  poolTrouble = { fifo, opens: Array.from({ length }, () => fs.promises.open(fifo, "r")) };
}

async function freePool() {
  if (!poolTrouble) {
    return;
  }
  const { fifo, opens } = poolTrouble;
  poolTrouble = null;
  const writer = fs.openSync(fifo, "r+");
  await Promise.all(opens.map(async (open) => (await open).close()));
  fs.closeSync(writer);
  fs.rmSync(path.dirname(fifo), { recursive: true });
}

/** @param {Command} command */
async function setTrouble({ trouble }) {
  await freePool();
  if (trouble === "pools") {
    occupyPool();
  } else if (trouble !== "none") {
    throw new Error(`Node cannot survive the trouble ${trouble}`);
  }
}

/** @param {Command} command */
async function call(command) {
  try {
    let outcome = "ok";
    let tokens;
    if (command.op === "acquire") {
      await hold(command);
    } else if (command.op === "job") {
      outcome = (await runJob(command)) ? "ok" : "skipped";
    } else if (command.op === "state") {
      tokens = (await clientOf(command).state(command.locks[0])).holders.map((holder) => holder.token);
    } else if (command.op === "lead") {
      await lead(command);
    } else if (command.op === "watch") {
      tokens = await watch(command);
    } else if (command.op === "trouble") {
      await setTrouble(command);
    } else {
      await clientOf(command).close();
    }
    emit(command.id, "done", { outcome, tokens });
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
  if (error instanceof JobBlockedError) {
    return "blocked";
  }
  if (error instanceof JobError || typeof error === "string") {
    return "raised";
  }
  return error instanceof LockLostError ? "lost" : "failed";
}

/** @param {Command} command */
function dispatch(command) {
  if (["acquire", "job", "state", "lead", "watch", "trouble", "close"].includes(command.op)) {
    const block = blocks.get(command.inside);
    if (block) {
      block.runInAsyncScope(call, undefined, command);
    } else {
      call(command);
    }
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
  .on("close", () => freePool().then(() => process.exit(0))); // an exit waits for the threads of the pool
emit(0, "ready");
