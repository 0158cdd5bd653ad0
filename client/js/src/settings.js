"use strict";

// Values from options, variables and files, as people really type and save them.

const fs = require("node:fs");

/**
 * @typedef {object} Setting
 * @property {string} value
 * @property {string} source the option or variable, for error messages
 */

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
 * Reads a file in UTF-8, or in UTF-16 with a BOM. The error does not show the path, which may be a misplaced secret.
 * @param {Setting} file
 * @returns {string}
 */
function readText(file) {
  let bytes;
  try {
    bytes = fs.readFileSync(clean(file.value));
  } catch (error) {
    const { code } = /** @type {NodeJS.ErrnoException} */ (error);
    throw new TypeError(`${file.source} does not name a readable file: ${code}`);
  }
  if (bytes[0] === 0xfe && bytes[1] === 0xff && bytes.length % 2 === 0) {
    bytes.swap16();
  }
  const isUTF16 = bytes[0] === 0xff && bytes[1] === 0xfe;
  return bytes.toString(isUTF16 ? "utf16le" : "utf8").replace(/^\ufeff/, "");
}

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
function isObject(value) {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

module.exports = { clean, isSwitchedOn, optionOrVariable, readText, isObject };
