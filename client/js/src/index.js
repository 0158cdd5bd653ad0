"use strict";

const { Client } = require("./client");
const { LockdError, LockHeldError, LockLostError, ClientClosedError } = require("./errors");

// The annotation makes tsc compare the source with the declarations. Node finds the names for `import` only in a plain
// object literal.
/** @type {typeof import("../lockd")} */
module.exports = { Client, LockdError, LockHeldError, LockLostError, ClientClosedError };
