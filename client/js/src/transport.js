"use strict";

const http = require("node:http");
const https = require("node:https");
const net = require("node:net");
const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { Connections } = require("./connections");
const { messageOf } = require("./errors");
const { Failure } = require("./failure");
const { Pace } = require("./pace");
const { isObject } = require("./settings");
const { setPatientTimeout } = require("./timers");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./nodes").Node} Node */

/**
 * @typedef {object} Request
 * @property {string} path with the query
 * @property {object} [body] makes it a POST
 * @property {() => object} [currentMembers] of the body, which are computed again for each retry
 * @property {string} [key] the Idempotency-Key
 * @property {string} [heldLeases] the ids of those that the caller of an acquire holds
 * @property {string} [job] the header Lockd-Job, which requests the node's verdict on a refused job
 * @property {(result: Record<string, unknown> | Failure) => string} [reasonToRetry] a response that would otherwise be
 *   final, or "" to accept it
 * @property {string} [namespace] that it concerns, or the first of several
 * @property {boolean} [isInBackground] whether the cluster may delay it until its next heartbeat
 * @property {boolean} [isFromHolder] whether it may use a reserved connection
 * @property {(outcome: Outcome) => void} [onLateSuccess] gets a holder's success that arrives after send has resolved
 * @property {import("./connections").Silence} [sentOn] the connection of a holder's request. Its copy is sent only
 *   after silence. It avoids the connections that are as old as a reused one, because they may have died together.
 */

/**
 * @typedef {object} Outcome
 * @property {Node} node
 * @property {number} sentAt
 * @property {Failure | null} failure
 * @property {Record<string, unknown>} body of a success
 */

/**
 * @typedef {object} Response
 * @property {number} status
 * @property {string} clusterId that the response names, or ""
 * @property {string} requestedCluster that its request has named, or ""
 * @property {string} text
 */

const MAX_RESPONSE_BYTES = 16 << 20;
const CONNECT_TIMEOUT_MS = 3000;

/** Sends single requests. It follows no redirects, which would take the credentials elsewhere. */
class Transport {
  /**
   * @param {import("./nodes").NodeList} nodes
   * @param {import("./credentials").TokenSource} tokens
   * @param {import("./credentials").TLSSource} tls
   * @param {import("./cluster").ClusterCheck} cluster
   * @param {import("./crowd").Crowd} crowd
   */
  constructor(nodes, tokens, tls, cluster, crowd) {
    this.crowd = crowd;
    this.cluster = cluster;
    this.nodes = nodes;
    this.tokens = tokens;
    this.tls = tls;
    this.connections = new Connections();
    this.pace = new Pace();
  }

  /**
   * Sends a request once, and moves on from the node if it fails.
   * @param {Node} node
   * @param {Request} request
   * @param {number} timeoutMs includes resolving the name
   * @param {Signal} signal closes the connection, unless the request is a holder's: see Connections
   * @returns {Promise<Outcome>} never rejects
   */
  async send(node, request, timeoutMs, signal) {
    const sentAt = now();
    const exchange = new Cancellation();
    const progress = { isConnected: false, hasTimedOut: false };
    const cancel = () => exchange.abort(new Error("the request was cancelled"));
    const timeOut = (/** @type {string} */ what) => {
      progress.hasTimedOut = true;
      exchange.abort(new Error(`no ${what} in time`));
      this.noteSilence(node, request, true);
    };
    const timers = [setPatientTimeout(() => timeOut("response"), timeoutMs)];
    const connectMs = this.pace.paced(CONNECT_TIMEOUT_MS);
    if (timeoutMs > connectMs) {
      timers.push(setPatientTimeout(() => progress.isConnected || timeOut("connection"), connectMs));
    }
    signal.addEventListener("abort", cancel);
    let result;
    let responseStatus = 0;
    try {
      signal.throwIfAborted();
      if (node.ip === "") {
        await this.awaitAddress(node, exchange);
      }
      const token = this.tokens.current();
      const response = await new Promise((resolve, reject) => {
        exchange.addEventListener("abort", () => reject(exchange.reason)); // the exchange may outlast this
        this.exchange(node, request, token, exchange, progress).then((arrived) => {
          if (exchange.aborted) {
            this.handleLateResponse(node, request, sentAt, arrived);
          }
          resolve(arrived);
        }).catch(reject);
      });
      responseStatus = response.status;
      result = parseResponse(node, response.status, response.text);
      result = this.checkCluster(node, response, result instanceof Failure ? result : null) || result;
      if (result instanceof Failure && result.status === 401) {
        result.hasStaleToken = this.tokens.isStale(token);
      }
      const detail = request.reasonToRetry?.(result);
      if (detail) {
        result = new Failure(node, 0, { detail });
      }
    } catch (error) {
      const detail = describeError(exchange.aborted ? exchange.reason : error);
      result = new Failure(node, 0, { detail }, progress.isConnected);
      result.isSilence = progress.hasTimedOut;
    } finally {
      timers.forEach((stop) => stop());
      signal.removeEventListener("abort", cancel);
    }
    if (isPaced(request)) {
      this.pace.note(sentAt, responseStatus, progress.hasTimedOut);
    }
    if (!(result instanceof Failure && result.isRetryable)) {
      this.nodes.file?.noteResponse();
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
   * @param {Request} request
   * @param {number} sentAt
   * @param {Response} response
   */
  handleLateResponse(node, { onLateSuccess }, sentAt, response) {
    const body = parseResponse(node, response.status, response.text);
    if (onLateSuccess && !(body instanceof Failure) && !this.checkCluster(node, response, null)) {
      onLateSuccess({ node, sentAt, failure: null, body });
    }
  }

  /**
   * Returns the failure that replaces a response, or null if the response counts.
   * @private
   * @param {Node} node
   * @param {Response} response
   * @param {Failure | null} failure of the response
   * @returns {Failure | null}
   */
  checkCluster(node, { clusterId, requestedCluster }, failure) {
    const { file } = this.nodes;
    // The request may have been sent before the client knew its cluster, or before it forgot it.
    const required = [requestedCluster, file?.requiredCluster(node)].find((id) => id && id !== clusterId);
    if (required && this.cluster.wanted === "") {
      const problem = "this address is new in LOCKD_CLIENT_DIR, and does not respond for the client's cluster";
      return new Failure(node, 0, { detail: `${problem} ${required}` }, failure?.code !== "wrong_cluster");
    }
    const foreign = this.cluster.check(node, clusterId, failure);
    if (!foreign && clusterId !== "") {
      file?.noteCluster(node, clusterId, this.nodes);
    }
    return foreign;
  }

  /**
   * Moves on from a node that has not responded. Idle connections may be as dead as that of the request.
   * @param {Node} node
   * @param {Request} request
   * @param {boolean} hasTimedOut otherwise it was overtaken, which in a slow cluster is no sign of dead connections
   */
  noteSilence(node, request, hasTimedOut) {
    this.nodes.noteFailure(node);
    if (!request.isFromHolder && (hasTimedOut || !this.pace.isSlow)) { // see Connections
      this.connections.close(false);
    }
  }

  /**
   * @private
   * @param {Node} node
   * @param {Signal} signal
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
   * @param {Signal} signal
   * @param {{isConnected: boolean, hasTimedOut: boolean}} progress
   * @returns {Promise<Response>}
   */
  async exchange(node, request, token, signal, progress) {
    signal.throwIfAborted();
    const connection = this.connections.take(node, Boolean(request.isFromHolder), request.sentOn);
    try {
      const response = await this.exchangeOn(connection, request, token, signal, progress);
      connection.hasFailed = response.status >= 500;
      connection.hasGatewayError = isGatewayError(connection.node, response);
      const isGrant = response.status === 200 && request.path.includes("/acquire");
      this.connections.put(connection, Boolean(request.isFromHolder) || isGrant);
      return response;
    } catch (error) {
      this.connections.discard(connection);
      if (request.isFromHolder && isObject(error) && ["EMFILE", "ENFILE"].includes(String(error.code))) {
        this.connections.closeOverdue(); // the retry needs a file
      }
      throw error;
    }
  }

  /**
   * @private
   * @param {import("./connections").Connection} connection
   * @param {Request} request
   * @param {string} token
   * @param {Signal} signal
   * @param {{isConnected: boolean, hasTimedOut: boolean}} progress
   * @returns {Promise<Response>}
   */
  exchangeOn(connection, request, token, signal, progress) {
    return new Promise((resolve, reject) => {
      const { address, ip } = connection.node;
      const requestedCluster = this.cluster.wanted || this.nodes.file?.requiredCluster(connection.node) || "";
      const options = {
        agent: connection.agent,
        method: request.body ? "POST" : "GET",
        host: ip,
        port: address.port,
        path: address.basePath + request.path,
        headers: this.headers(address, request, token, requestedCluster),
      };
      const tlsOptions = () => ({
        secureContext: this.tls.current(),
        servername: net.isIP(address.hostname) ? "" : address.hostname,
      });
      const outgoing = address.isTLS ? https.request({ ...options, ...tlsOptions() }) : http.request(options);
      signal.addEventListener("abort", () => {
        if (request.isFromHolder && progress.isConnected && !outgoing.destroyed) {
          this.connections.keepOverdue(connection, outgoing, !progress.hasTimedOut && this.pace.isSlow);
        } else {
          reject(signal.reason);
          outgoing.destroy();
        }
      });
      outgoing.on("socket", (socket) => {
        progress.isConnected = !socket.connecting && !socket.destroyed;
        connection.isReused = progress.isConnected;
        if (request.isFromHolder) {
          request.sentOn = { usedAt: connection.usedAt, isReused: connection.isReused };
        }
        if (socket.connecting) {
          socket.once(address.isTLS ? "secureConnect" : "connect", () => {
            progress.isConnected = true;
          });
        }
      });
      outgoing.on("error", reject);
      outgoing.on("response", (response) => {
        const clusterId = String(response.headers["lockd-cluster"] || "");
        const status = response.statusCode || 0;
        readBody(response).then((text) => resolve({ status, clusterId, requestedCluster, text }), reject);
      });
      outgoing.end(request.body && JSON.stringify({ ...request.body, ...request.currentMembers?.() }));
    });
  }

  /**
   * @private
   * @param {import("./addresses").Address} address
   * @param {Request} request
   * @param {string} token
   * @param {string} cluster
   * @returns {Record<string, string>}
   */
  headers(address, request, token, cluster) {
    const all = {
      "Host": address.host,
      "Authorization": token ? `Bearer ${token}` : address.basicAuth,
      "Content-Type": request.body ? "application/json" : "",
      "Idempotency-Key": request.key || "",
      "Lockd-Background": request.isInBackground ? "true" : "",
      "Lockd-Cluster": cluster,
      "Lockd-Holding": request.heldLeases || "",
      "Lockd-Job": request.job || "",
    };
    return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== ""));
  }

  close() {
    this.connections.close(true);
  }
}

/**
 * @param {Request} request
 * @returns {boolean} whether it neither waits at the cluster nor is a watch or a keepalive: see Pace
 */
function isPaced({ path, body }) {
  const hasWait = isObject(body) && /[1-9]/.test(String(body.wait));
  const waits = hasWait && !/[?&]cancel=true/.test(path);
  return !waits && !/\/keepalive$|[?&]wait=/.test(path);
}

/**
 * @param {http.IncomingMessage} response
 * @returns {Promise<string>}
 */
function readBody(response) {
  return new Promise((resolve, reject) => {
    let text = "";
    response.setEncoding("utf8").on("error", reject).on("end", () => resolve(text)).on("data", (chunk) => {
      text += chunk;
      if (text.length > MAX_RESPONSE_BYTES) {
        response.destroy(new Error("the response is too large"));
      }
    });
  });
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
 * @param {Node} node
 * @param {{status: number, text: string}} response
 * @returns {boolean} whether it is a 4xx or 5xx from no node
 */
function isGatewayError(node, { status, text }) {
  return status >= 400 && !parseResponse(node, status, text).code;
}

/**
 * @param {unknown} error
 * @returns {string}
 */
function describeError(error) {
  const code = isObject(error) ? String(error.code) : "";
  if (/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(code)) {
    return `${messageOf(error)}; name the file of the right CA in LOCKD_CACERT, or replace ca.pem in LOCKD_CLIENT_DIR`;
  }
  if (/wrong version number/.test(messageOf(error))) {
    return "the node does not use TLS: use an http:// address";
  }
  return messageOf(error).trim();
}

module.exports = { Transport, isPaced };
