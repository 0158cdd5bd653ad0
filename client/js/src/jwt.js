"use strict";

const { timeOfDay } = require("./real-time");
const { isObject } = require("./settings");

// The first part of a JWT is a JSON object in base64.
const JWT_PATTERN = /^e[wy][\w-]+\.([\w-]+)\.[\w-]+$/;
// How long after the expiry of a JWT the client waits for its successor.
const MAX_GAP_MS = 30000;
// How far a node's clock may be ahead of the client's.
const MAX_CLOCK_LEAD_MS = 5000;

/**
 * @param {string} token
 * @returns {boolean}
 */
function isJWT(token) {
  return JWT_PATTERN.test(token);
}

/**
 * @param {string} token
 * @returns {boolean} whether it is a JWT whose successor may still arrive
 */
function hasJustExpired(token) {
  const parts = JWT_PATTERN.exec(token);
  /** @type {unknown} */
  let claims;
  try {
    claims = parts && JSON.parse(Buffer.from(parts[1], "base64").toString());
  } catch {
    return false;
  }
  if (!isObject(claims) || typeof claims.exp !== "number") {
    return false;
  }
  const ageMs = timeOfDay() - claims.exp * 1000;
  return -MAX_CLOCK_LEAD_MS <= ageMs && ageMs < MAX_GAP_MS;
}

module.exports = { hasJustExpired, isJWT };
