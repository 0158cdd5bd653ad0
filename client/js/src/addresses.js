"use strict";

const net = require("node:net");
const querystring = require("node:querystring");
const { directoryFile } = require("./directory");
const { checkOverride } = require("./outer-run");
const { clean, readText } = require("./settings");

const DEFAULT_ADDRESS = "127.0.0.1:8080";

/**
 * @typedef {object} Address
 * @property {string} label for messages: it has no password
 * @property {boolean} isTLS
 * @property {string} host the Host header
 * @property {string} hostname a DNS name or an IP address, without brackets
 * @property {number} port
 * @property {string} basePath "" or a sub-path, without a trailing slash
 * @property {string} basicAuth the Authorization header for a proxy, or ""
 */

/**
 * @param {string | readonly string[] | undefined} addrs
 * @returns {Address[]} at least one
 */
function parseAddresses(addrs) {
  if (addrs !== undefined) {
    return parseList(typeof addrs === "string" ? splitList(addrs) : addrs, "the option addrs");
  }
  const variable = process.env.LOCKD_ADDR || "";
  if (clean(variable) !== "") {
    const addresses = parseList(splitList(variable), "LOCKD_ADDR");
    checkOverride({ value: variable, source: "LOCKD_ADDR" }, (own) => haveCommonNode(readAddresses(own), addresses));
    return addresses;
  }
  const file = addressFile(addrs);
  return file ? readAddresses(file) : parseList([DEFAULT_ADDRESS], "the default");
}

/**
 * Returns the file from which parseAddresses takes the addresses, or null if they are from elsewhere.
 * @param {string | readonly string[] | undefined} addrs
 * @returns {import("./settings").Setting | null}
 */
function addressFile(addrs) {
  return addrs === undefined && clean(process.env.LOCKD_ADDR || "") === "" ? directoryFile("addresses") : null;
}

/**
 * @param {import("./settings").Setting} file
 * @returns {Address[]}
 */
function readAddresses(file) {
  const { value, source } = readText(file);
  const text = value.replace(/(^|\s)#.*/gm, "");
  return parseList(splitList(text.trim().replaceAll("\n", ",")), source);
}

/**
 * One common node shows that both lists lead to one cluster: a file may have followed the nodes since `lockd run`
 * began. The scheme does not count, because that run may add it.
 * @param {Address[]} a
 * @param {Address[]} b
 * @returns {boolean}
 */
function haveCommonNode(a, b) {
  return a.some(({ host, basePath }) => b.some((other) => other.host === host && other.basePath === basePath));
}

/**
 * @param {string} text with quotes around the whole list, around each address, or none
 * @returns {string[]}
 */
function splitList(text) {
  return (/["']\s*,/.test(text) ? text : clean(text)).split(",");
}

/**
 * @param {readonly string[]} texts
 * @param {string} source
 * @returns {Address[]}
 */
function parseList(texts, source) {
  const addresses = [...new Set(texts.map(clean))].filter(Boolean).map((text, i) => {
    const address = parseAddress(text);
    if (!address) {
      throw new TypeError(`address ${i + 1} of ${source} is malformed: write host:port or https://host:port`);
    }
    return address;
  });
  if (addresses.length === 0) {
    throw new TypeError(`${source} has no address`);
  }
  return addresses;
}

/**
 * @param {string} text
 * @returns {Address | null}
 */
function parseAddress(text) {
  let url;
  try {
    url = new URL(text.includes("://") ? text : `http://${text}`);
  } catch {
    return null; // the error has the text, which may have a password
  }
  const isTLS = url.protocol === "https:";
  const hostname = url.hostname.replace(/^\[(.*)\]$/, "$1");
  // An @ in the path is the end of a password with a slash.
  const hasExtras = /\s/.test(text) || url.search !== "" || url.hash !== "" || url.pathname.includes("@");
  if ((!isTLS && url.protocol !== "http:") || hasExtras || !/^[\w.:-]+$/.test(hostname)) {
    return null;
  }
  const basePath = url.pathname.replace(/\/+$/, "");
  const account = querystring.unescape(`${url.username}:${url.password}`);
  return {
    label: `${isTLS ? "https://" : ""}${url.host}${basePath}`,
    isTLS,
    host: url.host,
    hostname,
    port: Number(url.port || (isTLS ? 443 : 80)),
    basePath,
    basicAuth: account === ":" ? "" : `Basic ${Buffer.from(account).toString("base64")}`,
  };
}

/**
 * Reports whether nobody on the network can read requests to an address.
 * @param {Address} address
 * @returns {boolean}
 */
function isConfidential({ isTLS, hostname }) {
  const isLoopback = net.isIPv4(hostname) ? hostname.startsWith("127.") : ["localhost", "::1"].includes(hostname);
  return isTLS || isLoopback;
}

module.exports = { addressFile, parseAddresses, readAddresses, isConfidential };
