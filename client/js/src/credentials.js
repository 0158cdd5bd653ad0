"use strict";

const { X509Certificate } = require("node:crypto");
const tls = require("node:tls");
const { isDeepStrictEqual } = require("node:util");
const { isConfidential } = require("./addresses");
const { now } = require("./clock");
const { optionalDirectoryFile } = require("./directory");
const { messageOf } = require("./errors");
const { hasJustExpired, isJWT } = require("./jwt");
const { checkOverride } = require("./outer-run");
const { clean, optionOrVariable, readText } = require("./settings");

/** @typedef {import("../lockd").ClientOptions} ClientOptions */
/** @typedef {import("./addresses").Address} Address */
/** @typedef {import("./settings").Setting} Setting */

/**
 * @typedef {object} TokenSource
 * @property {() => string} current returns "" if there is no access token
 * @property {(token: string) => boolean} isStale reports whether the file has replaced a token that got 401, or should
 *   do so soon. A wait can outlive a JWT.
 * @property {() => TokenState} state from which another thread makes the same source
 */

/**
 * @typedef {object} TLSSource
 * @property {() => tls.SecureContext | undefined} current the settings for new connections
 * @property {() => TLSState | null} state from which another thread makes the same source
 */

/** @typedef {{file: Setting | null, token: string}} TokenState The token is the file's last good content. */
/** @typedef {(Setting | null)[]} TLSParts The CA, the client certificate and its key. */
/** @typedef {{files: TLSParts, pems: TLSParts}} TLSState The PEM text is the last good content of any file. */

const RELOAD_INTERVAL_MS = 1000;

/**
 * Returns a function that loads a value again at most once a second. It never throws: a file that is missing or
 * malformed is probably being replaced, and the last value stays in use.
 * @template T
 * @param {T} value the current one
 * @param {() => T} load
 * @param {(problem: string) => void} warn gets the first failure after each success
 * @returns {(isUrgent?: boolean) => T} isUrgent loads it in any case
 */
function reloading(value, load, warn) {
  let loadedAt = now();
  let isFailing = false;
  return (isUrgent = false) => {
    if (isUrgent || now() - loadedAt >= RELOAD_INTERVAL_MS) {
      loadedAt = now();
      try {
        value = load();
        isFailing = false;
      } catch (error) {
        if (!isFailing) {
          warn(`${messageOf(error)}; the previous content stays in use`);
        }
        isFailing = true;
      }
    }
    return value;
  };
}

/**
 * @param {Setting} setting
 * @returns {string}
 */
function parseToken({ value, source }) {
  const token = clean(clean(value).replace(/^bearer\s+/i, ""));
  // Only the variable must have a known form, because `lockd run` uses it for something else. A proxy may have tokens
  // of its own.
  const isKnownForm = token.startsWith("lockd_") || isJWT(token);
  if (!/^[\w.~+/=-]+$/.test(token) || (source === "LOCKD_TOKEN" && !isKnownForm)) {
    throw new TypeError(`${source} does not have an access token: one word that begins with lockd_, or a JWT`);
  }
  return token;
}

/**
 * @param {ClientOptions} options
 * @param {Address[]} addresses
 * @param {(problem: string) => void} warn
 * @returns {TokenSource}
 */
function tokenSource(options, addresses, warn) {
  const given = optionOrVariable(options.token, "token", "LOCKD_TOKEN");
  // `lockd run` passes its fencing tokens in LOCKD_TOKEN.
  const token = given?.source === "LOCKD_TOKEN" && /^[\d,]*$/.test(clean(given.value)) ? null : given;
  const file = tokenFile(options, token !== null);
  const setting = file || token;
  if (!setting) {
    return tokenSourceOf({ file: null, token: "" }, warn);
  }
  const exposed = addresses.find((address) => !isConfidential(address));
  if (exposed) {
    throw new TypeError(
      `the access token of ${setting.source} would reach ${exposed.label} unencrypted: use an https:// address`,
    );
  }
  const first = parseToken(file ? readText(file) : setting);
  checkOverride(setting, (own) => parseToken(readText(own)) === first);
  return tokenSourceOf({ file, token: first }, warn);
}

/**
 * Returns the file with the access token. LOCKD_TOKEN_FILE wins over LOCKD_TOKEN, but the directory's file does not.
 * @param {ClientOptions} options
 * @param {boolean} hasToken whether the option token or LOCKD_TOKEN has an access token
 * @returns {Setting | null}
 */
function tokenFile(options, hasToken) {
  if (options.token !== undefined && options.tokenFile === undefined) {
    return null;
  }
  const file = optionOrVariable(options.tokenFile, "tokenFile", "LOCKD_TOKEN_FILE");
  return file || hasToken || options.tokenFile !== undefined ? file : optionalDirectoryFile("token");
}

/**
 * @param {TokenState} state
 * @param {(problem: string) => void} warn
 * @returns {TokenSource}
 */
function tokenSourceOf({ file, token }, warn) {
  if (!file) {
    return { current: () => token, isStale: () => false, state: () => ({ file, token }) };
  }
  const read = reloading(token, () => parseToken(readText(file)), warn);
  const isStale = (/** @type {string} */ sent) => read(true) !== sent || hasJustExpired(sent);
  return { current: read, isStale, state: () => ({ file, token: read() }) };
}

/**
 * @param {TLSState} state
 * @returns {TLSParts} with PEM text as their values
 */
function readPEMs({ files, pems }) {
  return files.map((file, i) => (file ? readText(file) : pems[i]));
}

/**
 * @param {Setting | null} ca
 * @param {Setting | null} cert
 * @param {Setting | null} key
 * @returns {tls.SecureContext}
 */
function newSecureContext(ca, cert, key) {
  if (ca) {
    try {
      new X509Certificate(ca.value); // createSecureContext would silently trust nobody
    } catch {
      throw new TypeError(`${ca.source} has no certificate in PEM`);
    }
  }
  const pair = [cert, key].flatMap((setting) => (setting ? [setting] : []));
  const sources = pair.map((setting) => setting.source).join(" and ");
  if (pair.length === 1 || pair.some((setting) => setting.value === "")) {
    throw new TypeError(`${sources}: a client certificate needs both the certificate and its key`);
  }
  try {
    return tls.createSecureContext({
      ca: ca ? ca.value : undefined,
      cert: cert ? cert.value : undefined,
      key: key ? key.value : undefined,
    });
  } catch (error) {
    throw new TypeError(`${sources}: the client certificate is unusable: ${messageOf(error)}`);
  }
}

/**
 * @param {ClientOptions} options
 * @param {Address[]} addresses
 * @param {(problem: string) => void} warn
 * @returns {TLSSource}
 */
function tlsSource(options, addresses, warn) {
  if (!addresses.some((address) => address.isTLS)) {
    return tlsSourceOf(null, warn);
  }
  const given = /** @type {const} */ (["ca", "cert", "key"]).map((part) => {
    const pem = options.tls?.[part];
    return pem === undefined ? null : { value: Buffer.from(pem).toString(), source: `the option tls.${part}` };
  });
  const caFile = optionOrVariable(options.caFile, "caFile", "LOCKD_CACERT");
  const files = [
    caFile || options.caFile !== undefined ? caFile : optionalDirectoryFile("ca.pem"),
    optionOrVariable(options.certFile, "certFile", "LOCKD_CLIENT_CERT"),
    optionOrVariable(options.keyFile, "keyFile", "LOCKD_CLIENT_KEY"),
  ].map((file, i) => (given[i] ? null : file));
  return tlsSourceOf({ files, pems: readPEMs({ files, pems: given }) }, warn);
}

/**
 * @param {TLSState | null} state null if no address has TLS
 * @param {(problem: string) => void} warn
 * @returns {TLSSource}
 */
function tlsSourceOf(state, warn) {
  if (!state) {
    return { current: () => undefined, state: () => null };
  }
  const parse = (/** @type {TLSParts} */ pems) => ({ pems, context: newSecureContext(pems[0], pems[1], pems[2]) });
  let last = parse(state.pems);
  const read = reloading(last, () => {
    const pems = readPEMs(state);
    if (!isDeepStrictEqual(pems, last.pems)) { // parsing a bundle of CAs blocks the event loop for many milliseconds
      last = parse(pems);
    }
    return last;
  }, warn);
  return { current: () => read().context, state: () => ({ files: state.files, pems: last.pems }) };
}

module.exports = { reloading, tlsSource, tlsSourceOf, tokenSource, tokenSourceOf };
