"use strict";

// A bundler can give each route its own copy of these classes, while all routes share one client. So each class has a
// brand, a symbol that is the same in all copies, and instanceof looks for that.
/** @type {Map<Function, symbol>} */
const brands = new Map();

class LockdError extends Error {
  /**
   * @param {any} value
   * @returns {boolean}
   */
  static [Symbol.hasInstance](value) {
    const brand = brands.get(this); // an application's subclass has none
    return brand ? value?.[brand] === true : Function.prototype[Symbol.hasInstance].call(this, value);
  }

  /**
   * @param {string} message
   * @param {{code?: string, status?: number, cause?: unknown}} [details]
   */
  constructor(message, details = {}) {
    const { code = "", status = 0, cause } = details;
    super(message, cause === undefined ? undefined : { cause });
    this.name = "LockdError";
    this.code = code;
    this.status = status;
  }
}

class LockHeldError extends LockdError {
  /**
   * @param {string} message
   * @param {import("../lockd").Holder[]} [holders]
   * @param {number} [closedForMs]
   * @param {boolean} [reserved]
   */
  constructor(message, holders = [], closedForMs = 0, reserved = false) {
    super(message, { code: "lock_held", status: 409 });
    this.name = "LockHeldError";
    this.holders = holders;
    this.closedForMs = closedForMs;
    this.reserved = reserved;
  }
}

class JobBlockedError extends LockdError {
  /**
   * @param {string} message
   * @param {unknown} [cause]
   */
  constructor(message, cause) {
    super(message, { code: "job_blocked", status: 409, cause });
    this.name = "JobBlockedError";
  }
}

class LockLostError extends LockdError {
  /**
   * @param {string} message
   * @param {unknown} [cause]
   */
  constructor(message, cause) {
    super(message, { code: "lock_lost", cause });
    this.name = "LockLostError";
    this.forced = false;
  }
}

class SupersededError extends LockdError {
  /**
   * @param {string} message
   * @param {import("../lockd").Successor} [supersededBy]
   */
  constructor(message, supersededBy = { lease_id: "", owner: "" }) {
    super(message, { code: "superseded", status: 409 });
    this.name = "SupersededError";
    this.supersededBy = supersededBy;
  }
}

class ClientClosedError extends LockdError {
  constructor() {
    super("the client is closed", { code: "client_closed" });
    this.name = "ClientClosedError";
  }
}

// A minifier renames classes, but not these keys.
const classes = { LockdError, LockHeldError, LockLostError, JobBlockedError, SupersededError, ClientClosedError };
for (const [name, errorClass] of Object.entries(classes)) {
  const brand = Symbol.for(`lockd.${name}`);
  brands.set(errorClass, brand);
  Object.defineProperty(errorClass.prototype, brand, { value: true });
}

/**
 * @param {unknown} error
 * @returns {string}
 */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

module.exports = {
  LockdError, LockHeldError, LockLostError, JobBlockedError, SupersededError, ClientClosedError, messageOf,
};
