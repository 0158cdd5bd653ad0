"use strict";

class LockdError extends Error {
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
