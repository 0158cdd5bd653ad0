"use strict";

const { Client } = require("./client");
const {
  LockdError, LockHeldError, LockLostError, JobBlockedError, SupersededError, ClientClosedError,
} = require("./errors");

// Node finds the names for `import` only in a plain object literal.
module.exports = {
  Client, LockdError, LockHeldError, LockLostError, JobBlockedError, SupersededError, ClientClosedError,
};
