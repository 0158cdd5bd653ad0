"use strict";

// Values from options, variables and files, as people really type and save them.

const fs = require("node:fs");
const { TextDecoder } = require("node:util");

/**
 * @typedef {object} Setting
 * @property {string} value
 * @property {string} source the option or variable, for error messages
 */

const DIRECTORY_VARIABLE = "LOCKD_CLIENT_DIR";
// An access token, an invitation or a JWT, which somebody may have pasted in place of a path.
const SECRET = /lockdj?_[0-9a-v]*_[0-9a-v]+|lockd_[0-9A-Za-z]{16,}|e[wy][\w-]{8,}\.e[wy][\w.-]+/g;

/**
 * Removes white space, which includes a BOM, and one pair of quotes.
 * @param {string} text
 * @returns {string}
 */
function clean(text) {
  return text.trim().replace(/^(["'])(.*)\1$/s, "$2").trim();
}

/**
 * Returns the option if it was given, or else the variable. Returns null if that is empty.
 * @param {string | undefined} value
 * @param {string} option
 * @param {string} variable
 * @returns {Setting | null}
 */
function optionOrVariable(value, option, variable) {
  const setting = value === undefined
    ? { value: process.env[variable] || "", source: variable }
    : { value, source: `the option ${option}` };
  return setting.value === "" ? null : setting;
}

/**
 * @param {string} variable
 * @returns {boolean}
 */
function isSwitchedOn(variable) {
  return ["1", "true", "yes", "on"].includes(clean(process.env[variable] || "").toLowerCase());
}

/**
 * Returns the text of a file, with a source that names the file. If a setting does not name a readable file, the error
 * leaves out its value, which may be a misplaced secret.
 * @param {Setting} file
 * @returns {Setting}
 */
function readText({ value, source }) {
  const path = clean(value);
  const shownPath = path.replace(SECRET, "(secret)");
  try {
    const text = new TextDecoder().decode(fs.readFileSync(path));
    return { value: text, source: `${shownPath} (${source}, read as UTF-8)` };
  } catch (error) {
    const { code } = /** @type {NodeJS.ErrnoException} */ (error);
    const culprit = source === DIRECTORY_VARIABLE ? `${shownPath} (${source})` : source;
    throw new TypeError(`${culprit} does not name a readable file: ${code}`);
  }
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isObject(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

module.exports = { DIRECTORY_VARIABLE, clean, isSwitchedOn, optionOrVariable, readText, isObject };
