"use strict";

// The directory in LOCKD_CLIENT_DIR, whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE.

const fs = require("node:fs");
const path = require("node:path");
const { DIRECTORY_VARIABLE, clean } = require("./settings");

/** @typedef {import("./settings").Setting} Setting */

/**
 * Returns a file in the directory, or null if there is no directory.
 * @param {string} name
 * @returns {Setting | null}
 */
function directoryFile(name) {
  const directory = clean(process.env[DIRECTORY_VARIABLE] || "");
  if (directory === "") {
    return null;
  }
  // The file is read again after a chdir. Links stay unresolved, because Kubernetes updates a Secret by replacing one.
  return { value: path.resolve(directory, name), source: DIRECTORY_VARIABLE };
}

/**
 * Also returns null if the file is certainly absent. If the directory is missing or closed to this user, reading the
 * file reports that.
 * @param {string} name
 * @returns {Setting | null}
 */
function optionalDirectoryFile(name) {
  const file = directoryFile(name);
  return file && isAbsent(file.value) ? null : file;
}

/**
 * @param {string} file
 * @returns {boolean}
 */
function isAbsent(file) {
  try {
    fs.lstatSync(file);
    return false;
  } catch (error) {
    return /** @type {NodeJS.ErrnoException} */ (error).code === "ENOENT" && fs.existsSync(path.dirname(file));
  }
}

module.exports = { directoryFile, optionalDirectoryFile };
