"use strict";

// `lockd run` gives its command LOCKD_ADDR and LOCKD_TOKEN_FILE, and empties LOCKD_CLIENT_DIR. If the command names a
// directory of its own, those variables would silently override it, and the command would lock in the wrong cluster.
// That is an error. Variables that the user has set still win over the directory.

const { optionalDirectoryFile } = require("./directory");

/** @typedef {import("./settings").Setting} Setting */

/** @type {Record<string, {copy: string, file: string, difference: string} | undefined>} By variable. */
const OVERRIDES = {
  LOCKD_ADDR: { copy: "_LOCKD_RUN_ADDR", file: "addresses", difference: "other addresses" },
  LOCKD_TOKEN_FILE: { copy: "_LOCKD_RUN_TOKEN_FILE", file: "token", difference: "another access token" },
};

/**
 * Reports whether `lockd run` has got its lock with the directory's access token. Then both mean one cluster, even if
 * the run uses a tunnel, or the directory has got other addresses since.
 * @returns {boolean}
 */
function isDirectoryOfOuterRun() {
  const file = optionalDirectoryFile("token");
  return file !== null && file.value === process.env._LOCKD_RUN_TOKEN_FILE;
}

/**
 * Throws a TypeError if a setting comes from `lockd run`, and overrides a file of the directory that differs from it.
 * @param {Setting} setting
 * @param {(file: Setting) => boolean} agreesWith
 */
function checkOverride({ value, source }, agreesWith) {
  const override = OVERRIDES[source];
  if (!override || value !== process.env[override.copy] || isDirectoryOfOuterRun()) {
    return;
  }
  const file = optionalDirectoryFile(override.file);
  if (file && !agreesWith(file)) {
    const problem = `${file.source} has ${override.difference} than the outer lockd run, whose variables override it`;
    throw new TypeError(`${problem}: unset LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE to use the directory`);
  }
}

module.exports = { checkOverride };
