"use strict";

const http = require("node:http");
const https = require("node:https");
const net = require("node:net");
const { now } = require("./clock");
const { messageOf } = require("./errors");
const { Failure } = require("./failure");
const { isObject } = require("./settings");

/** @typedef {import("./nodes").Node} Node */

/**
 * @typedef {object} Request
 * @property {string} path with the query
 * @property {object} [body] makes it a POST
 * @property {string} [key] the Idempotency-Key
 */

/**
 * @typedef {object} Outcome
 * @property {Node} node
 * @property {number} sentAt
 * @property {Failure | null} failure
 * @property {Record<string, unknown>} body of a success
 */

const MAX_RESPONSE_BYTES = 16 << 20;
// The timeout closes idle connections before a node does.
const AGENT_OPTIONS = { keepAlive: true, timeout: 60000, maxFreeSockets: 100 };

/** Sends single requests. It follows no redirects, which would take the credentials elsewhere. */
class Transport {
  /**
   * @param {import("./nodes").NodeList} nodes
   * @param {import("./credentials").TokenSource} tokens
   * @param {() => import("node:tls").SecureContext | undefined} secureContext
   * @param {import("./cluster").ClusterCheck} cluster
   */
  constructor(nodes, tokens, secureContext, cluster) {
    this.cluster = cluster;
    this.nodes = nodes;
    this.tokens = tokens;
    this.secureContext = secureContext;
    this.plainAgent = new http.Agent(AGENT_OPTIONS);
    // A resumed session would keep a client certificate that has been replaced.
    this.tlsAgent = new https.Agent({ ...AGENT_OPTIONS, maxCachedSessions: 0 });
  }

  /**
   * Sends a request once, and moves on from the node if it fails.
   * @param {Node} node
   * @param {Request} request
   * @param {number} timeoutMs includes resolving the name
   * @param {AbortSignal} signal closes the connection
   * @returns {Promise<Outcome>} never rejects
   */
  async send(node, request, timeoutMs, signal) {
    const sentAt = now();
    const exchange = new AbortController();
    const progress = { isConnected: false };
    const cancel = () => exchange.abort(new Error("the request was cancelled"));
    const timer = setTimeout(() => {
      exchange.abort(new Error("no response in time"));
      this.closeIdleConnections(); // they may be as dead as this one
    }, timeoutMs);
    signal.addEventListener("abort", cancel);
    let result;
    try {
      signal.throwIfAborted();
      if (node.ip === "") {
        await this.awaitAddress(node, exchange.signal);
      }
      const token = this.tokens.current();
      const { status, clusterId, text } = await this.exchange(node, request, token, exchange.signal, progress);
      result = parseResponse(node, status, text);
      result = this.cluster.check(node, clusterId, result instanceof Failure ? result : null) || result;
      if (result instanceof Failure && result.status === 401) {
        result.hasStaleToken = this.tokens.isStale(token);
      }
    } catch (error) {
      const detail = describeError(exchange.signal.aborted ? exchange.signal.reason : error);
      result = new Failure(node, 0, { detail }, progress.isConnected);
    } finally {
      clearTimeout(timer);
      signal.removeEventListener("abort", cancel);
    }
    if (!(result instanceof Failure)) {
      return { node, sentAt, failure: null, body: result };
    }
    if (result.isRetryable && !signal.aborted) {
      this.nodes.noteFailure(node);
    }
    return { node, sentAt, failure: result, body: {} };
  }

  /**
   * @private
   * @param {Node} node
   * @param {AbortSignal} signal
   * @returns {Promise<void>}
   */
  awaitAddress(node, signal) {
    return new Promise((resolve, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason));
      this.nodes.resolve(node.address).then((error) => (error ? reject(error) : resolve()));
    });
  }

  /**
   * @private
   * @param {Node} node
   * @param {Request} request
   * @param {string} token
   * @param {AbortSignal} signal
   * @param {{isConnected: boolean}} progress
   * @returns {Promise<{status: number, clusterId: string, text: string}>}
   */
  exchange({ address, ip }, request, token, signal, progress) {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const options = {
        method: request.body ? "POST" : "GET",
        host: ip,
        port: address.port,
        path: address.basePath + request.path,
        headers: this.headers(address, request, token),
      };
      const tlsOptions = () => ({
        agent: this.tlsAgent,
        secureContext: this.secureContext(),
        servername: net.isIP(address.hostname) ? "" : address.hostname,
      });
      const outgoing = address.isTLS
        ? https.request({ ...options, ...tlsOptions() })
        : http.request({ ...options, agent: this.plainAgent });
      signal.addEventListener("abort", () => {
        reject(signal.reason);
        outgoing.destroy();
      });
      outgoing.on("socket", (socket) => {
        progress.isConnected = outgoing.reusedSocket;
        if (!outgoing.reusedSocket) {
          socket.once(address.isTLS ? "secureConnect" : "connect", () => {
            progress.isConnected = true;
          });
        }
      });
      outgoing.on("error", reject);
      outgoing.on("response", (response) => {
        const clusterId = String(response.headers["lockd-cluster"] || "");
        readBody(response).then((text) => resolve({ status: response.statusCode || 0, clusterId, text }), reject);
      });
      outgoing.end(request.body && JSON.stringify(request.body));
    });
  }

  /**
   * @private
   * @param {import("./addresses").Address} address
   * @param {Request} request
   * @param {string} token
   * @returns {Record<string, string>}
   */
  headers(address, request, token) {
    const all = {
      "Host": address.host,
      "Authorization": token ? `Bearer ${token}` : address.basicAuth,
      "Content-Type": request.body ? "application/json" : "",
      "Idempotency-Key": request.key || "",
      "Lockd-Cluster": this.cluster.wanted,
    };
    return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== ""));
  }

  /** @private */
  closeIdleConnections() {
    for (const agent of [this.plainAgent, this.tlsAgent]) {
      for (const socket of Object.values(agent.freeSockets).flatMap((sockets) => sockets || [])) {
        socket.destroy();
      }
    }
  }

  close() {
    this.plainAgent.destroy();
    this.tlsAgent.destroy();
  }
}

/**
 * @param {http.IncomingMessage} response
 * @returns {Promise<string>}
 */
async function readBody(response) {
  const chunks = [];
  let size = 0;
  for await (const chunk of response) {
    size += chunk.length;
    if (size > MAX_RESPONSE_BYTES) {
      throw new Error("the response is too large");
    }
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

/**
 * @param {Node} node
 * @param {number} status
 * @param {string} text
 * @returns {Record<string, unknown> | Failure}
 */
function parseResponse(node, status, text) {
  if (status === 204) {
    return {};
  }
  /** @type {unknown} */
  let body;
  try {
    body = JSON.parse(text);
  } catch {
    body = null;
  }
  if (isObject(body) && status >= 200 && status < 300) {
    return body;
  }
  if (isObject(body) && typeof body.code === "string") {
    return new Failure(node, status, body);
  }
  // The text is left out, because a proxy's error page may repeat the request with its secrets.
  const hint = /HTTP request.*HTTPS/.test(text) ? ": use an https:// address" : ", not from a lockd node";
  return new Failure(node, status, { detail: `${status} ${http.STATUS_CODES[status] || "response"}${hint}` });
}

/**
 * @param {unknown} error
 * @returns {string}
 */
function describeError(error) {
  const code = isObject(error) ? String(error.code) : "";
  if (/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(code)) {
    return `${messageOf(error)}; name the file of the right CA in LOCKD_CACERT`;
  }
  if (/wrong version number/.test(messageOf(error))) {
    return "the node does not use TLS: use an http:// address";
  }
  return messageOf(error).trim();
}

module.exports = { Transport };
