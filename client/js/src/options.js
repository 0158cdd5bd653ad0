"use strict";

// Checks of what callers pass. A misspelt option is an error, because ignoring it could change who gets a lock.

const { isObject } = require("./settings");

/** @typedef {[isValid: (value: unknown) => boolean, expected: string]} Rule */

/**
 * @typedef {object} LockName
 * @property {string} namespace
 * @property {string} lock
 */

const DAY_MS = 24 * 60 * 60 * 1000;

/** @type {(value: unknown) => boolean} */
const isString = (value) => typeof value === "string";

/** @type {Rule} */
const text = [isString, "a string"];
/** @type {Rule} */
const flag = [(value) => typeof value === "boolean", "true or false"];
/** @type {Rule} */
const count = [(value) => Number.isSafeInteger(value) && Number(value) > 0, "a positive integer"];
/** @type {Rule} */
const positiveMs = [(value) => typeof value === "number" && value > 0, "a positive number of milliseconds"];
/** @type {Rule} */
const callable = [(value) => typeof value === "function", "a function"];
/** @type {Rule} */
const signal = [(value) => isObject(value) && typeof value.addEventListener === "function", "an AbortSignal"];
/** @type {Rule} */
const metadata = [
  // A Map has no properties, and would be sent as {}.
  (value) => isObject(value) && !(Symbol.iterator in value) && Object.values(value).every(isString),
  "a plain object of strings",
];
/** @type {Rule} */
const ttlMs = [
  (value) => typeof value === "number" && value >= 1000 && value <= DAY_MS,
  `from 1000 to ${DAY_MS} (to hold a lock for days without a process, use "lockd acquire")`,
];

/** @type {Record<keyof import("../lockd").ClientOptions, Rule>} */
const CLIENT_OPTIONS = {
  addrs: [(value) => [value].flat().every(isString), "a string or an array of strings"],
  clusterId: text,
  owner: text,
  ttlMs,
  shuffle: flag,
  localQueue: flag,
  token: text,
  tokenFile: text,
  caFile: text,
  certFile: text,
  keyFile: text,
  tls: [
    (value) => isObject(value) && Object.keys(value).every((key) => ["ca", "cert", "key"].includes(key)),
    "an object with ca, cert or key",
  ],
  lookup: callable,
  onWarning: callable,
};

/** @type {Record<keyof import("../lockd").RequestOptions, Rule>} */
const REQUEST_OPTIONS = {
  signal,
  mode: [(value) => value === "exclusive" || value === "shared", '"exclusive" or "shared"'],
  any: flag,
  ifAvailable: flag,
  waitMs: [(value) => typeof value === "number" && value >= 0, "0 or more milliseconds"],
  limit: count,
  permits: count,
  slots: flag,
  pool: [(value) => Array.isArray(value) && value.length > 0 && value.every(isString), "a non-empty array of strings"],
  supersede: flag,
  rank: count,
  metadata,
  owner: text,
  ttlMs,
  holdMs: [(value) => typeof value === "number" && value >= 0 && value <= DAY_MS, `from 0 to ${DAY_MS}`],
};

/** @type {Record<keyof import("../lockd").LeadOptions, Rule>} */
const LEAD_OPTIONS = { signal, metadata, owner: text, ttlMs };

/** @type {Record<keyof import("../lockd").JobOptions, Rule>} */
const JOB_OPTIONS = {
  holdMs: [(value) => typeof value === "number" && value >= 1 && value <= DAY_MS, `from 1 to ${DAY_MS}`],
  maxOutageMs: positiveMs,
  overdueAfterMs: positiveMs,
  retryable: flag,
  signal,
  metadata,
  owner: text,
  ttlMs,
};

const STATE_OPTIONS = { signal };

/**
 * Throws a TypeError, which shows no value, unless all options are known and valid.
 * @param {unknown} options
 * @param {Record<string, Rule>} rules
 */
function checkOptions(options, rules) {
  if (!isObject(options)) {
    throw new TypeError("the options must be an object");
  }
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(rules, name)) {
      throw new TypeError(`there is no option ${name}; the options are ${Object.keys(rules).join(", ")}`);
    }
    const [isValid, expected] = rules[name];
    if (value !== undefined && !isValid(value)) {
      throw new TypeError(`the option ${name} must be ${expected}`);
    }
  }
}

/**
 * Returns the mode of a request, after checking that its options fit together.
 * @param {import("../lockd").RequestOptions} options
 * @returns {import("../lockd").Mode}
 */
function modeOf({ mode, limit, permits, slots, pool, ifAvailable, waitMs }) {
  if (ifAvailable && waitMs !== undefined) {
    throw new TypeError("the options ifAvailable and waitMs exclude each other");
  }
  if (limit === undefined && pool === undefined) {
    if (permits !== undefined || slots) {
      throw new TypeError(`the option ${slots ? "slots" : "permits"} needs the option limit or pool`);
    }
    return mode || "exclusive";
  }
  if (mode !== undefined) {
    throw new TypeError(`the options mode and ${pool ? "pool" : "limit"} exclude each other`);
  }
  return "permit";
}

/**
 * Splits a name at its first slash.
 * @param {unknown} name
 * @returns {LockName}
 */
function parseName(name) {
  if (typeof name !== "string") {
    throw new TypeError('the name of a lock must be a string, such as "jobs/nightly"');
  }
  const slash = name.indexOf("/");
  const namespace = slash < 0 ? "default" : name.slice(0, slash);
  const lock = name.slice(slash + 1);
  // A node would read half a surrogate pair as U+FFFD, which is another name.
  if (namespace === "" || ["", ".", ".."].includes(lock) || /\p{Surrogate}/u.test(name)) {
    throw new TypeError(`${JSON.stringify(name)} does not name a lock: write "namespace/lock"`);
  }
  return { namespace, lock };
}

/**
 * @param {LockName} name
 * @returns {string} which is the same for all ways to write the name
 */
function fullName({ namespace, lock }) {
  return `${namespace}/${lock}`;
}

module.exports = {
  CLIENT_OPTIONS, REQUEST_OPTIONS, LEAD_OPTIONS, JOB_OPTIONS, STATE_OPTIONS,
  checkOptions, fullName, modeOf, parseName,
};
