"use strict";

const { LockHeldError } = require("./errors");
const { checkJob, runJob } = require("./job");
const { lead } = require("./lead");
const { CLIENT_OPTIONS, LEAD_OPTIONS, REQUEST_OPTIONS, STATE_OPTIONS, checkOptions } = require("./options");
const { LOSS_REPORT } = require("./report");
const { runInScope } = require("./scope");
const { Session } = require("./session");
const { cutListWarning, readChange, readState } = require("./state");

/** @typedef {import("../lockd").Lock} Lock */

// A symbol that is not enumerable keeps the secrets of a session out of logs that print a Client.
const SESSION = Symbol("session");
const ASYNC_DISPOSE = Symbol.asyncDispose || Symbol.for("nodejs.asyncDispose");

/** The public methods. lockd.d.ts documents them. */
class Client {
  /** @param {import("../lockd").ClientOptions} [options] */
  constructor(options = {}) {
    checkOptions(options, CLIENT_OPTIONS);
    this[SESSION] = new Session(options);
    Object.defineProperty(this, SESSION, { enumerable: false });
  }

  /**
   * @template T
   * @param {import("../lockd").Names} names
   * @param {import("../lockd").RequestOptions | ((lock: Lock) => T)} optionsOrCallback
   * @param {(lock: Lock) => T} [lastArgument]
   * @returns {Promise<Awaited<T>>}
   */
  async request(names, optionsOrCallback, lastArgument) {
    const [options, callback] = splitArguments(optionsOrCallback, lastArgument);
    // The declarations require a callback that accepts null if the lock may be unavailable.
    const call = /** @type {(lock: Lock | null) => T} */ (callback);
    return await runWithGrant(this[SESSION], names, options, async (block) => {
      return block ? runInScope(block, call) : call(null);
    });
  }

  /**
   * @param {import("../lockd").Names} names
   * @param {import("../lockd").RequestOptions} [options]
   * @param {unknown[]} rest
   * @returns {Promise<any>} a HeldLock, or with ifAvailable possibly null
   */
  acquire(names, options = {}, ...rest) {
    return new Promise((resolve, reject) => {
      if ([options, ...rest].some((argument) => typeof argument === "function")) {
        throw new TypeError("acquire takes no callback: use request");
      }
      const released = runWithGrant(this[SESSION], names, options, (block) => block ? new Promise((finish) => {
        const grant = block.holder;
        // The client cannot know when the work has stopped, so after close() or a loss it releases what is left.
        grant.work.addEventListener("abort", () => {
          if (grant.lost) { // the caller's own report would come too late
            grant.report = { ...LOSS_REPORT, ...grant.report };
          }
          finish(undefined);
        });
        const release = async () => {
          block.end();
          finish(undefined);
          await released;
        };
        resolve(block.toLock({ release, [ASYNC_DISPOSE]: release }));
      }) : resolve(null));
      released.catch(reject); // after the grant, release() reports it
    });
  }

  /**
   * @param {string} name
   * @param {{signal?: AbortSignal}} [options]
   * @returns {Promise<import("../lockd").LockState>}
   */
  async state(name, options = {}) {
    checkOptions(options, STATE_OPTIONS);
    const session = this[SESSION];
    const state = await session.run(options.signal, (signal) => readState(session.transport, name, signal));
    if (state.holders_next) {
      session.warn(cutListWarning(name, state));
    }
    return state;
  }

  /**
   * @param {string} name
   * @param {{signal?: AbortSignal}} [options]
   * @returns {AsyncGenerator<import("../lockd").LockState, void, void>}
   */
  async *watch(name, options = {}) {
    checkOptions(options, STATE_OPTIONS);
    const session = this[SESSION];
    let hasWarned = false;
    for (let index = -1; ;) {
      const state = await session.run(options.signal, (signal) => readChange(session.environment, name, index, signal));
      if (state.holders_next && !hasWarned) {
        hasWarned = true;
        session.warn(cutListWarning(name, state));
      }
      index = state.index;
      yield state;
    }
  }

  /**
   * @param {string} name
   * @param {import("../lockd").LeadOptions | ((lock: Lock) => unknown)} optionsOrCallback
   * @param {(lock: Lock) => unknown} [lastArgument]
   * @returns {Promise<void>}
   */
  async lead(name, optionsOrCallback, lastArgument) {
    const [options, callback] = splitArguments(optionsOrCallback, lastArgument);
    checkOptions(options, LEAD_OPTIONS);
    const session = this[SESSION];
    return session.run(options.signal, (signal) => lead(session, name, options, callback, signal));
  }

  /**
   * @param {string} name
   * @param {import("../lockd").JobOptions} options
   * @param {(lock: Lock) => unknown} job
   * @returns {Promise<boolean>}
   */
  async runJob(name, options, job) {
    checkJob(name, options, job);
    const session = this[SESSION];
    return session.run(options.signal, (signal) => runJob(session, name, options, job, signal));
  }

  /** @returns {Promise<void>} */
  close() {
    return this[SESSION].close();
  }
}

/**
 * Waits for locks, and holds them until the callback has settled.
 * @template T
 * @param {Session} session
 * @param {import("../lockd").Names} names
 * @param {import("../lockd").RequestOptions} options
 * @param {(block: import("./block").Block | null) => T} callback gets null if ifAvailable finds a lock held
 * @returns {Promise<Awaited<T>>}
 */
function runWithGrant(session, names, options, callback) {
  checkOptions(options, REQUEST_OPTIONS);
  return session.run(options.signal, /** @returns {Promise<Awaited<T>>} */ async (signal) => {
    let grant;
    try {
      grant = await session.acquireOrBorrow(names, options, signal);
    } catch (error) {
      if (options.ifAvailable && error instanceof LockHeldError && !signal.aborted) {
        return await callback(null);
      }
      throw error;
    }
    return await session.hold(grant, callback, signal);
  });
}

/**
 * @template {object} Options
 * @template T
 * @param {Options | ((lock: Lock) => T) | undefined} second
 * @param {((lock: Lock) => T) | undefined} third
 * @returns {[Partial<Options>, (lock: Lock) => T]}
 */
function splitArguments(second, third) {
  if (typeof second === "function" && third === undefined) {
    return [{}, second];
  }
  if (typeof second === "function" || typeof third !== "function") {
    throw new TypeError("the last argument must be the callback, which runs while the lock is held");
  }
  return [second === undefined ? {} : second, third];
}

module.exports = { Client };
