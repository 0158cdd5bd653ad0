"use strict";

const { randomUUID } = require("node:crypto");
const { Cancellation } = require("./cancellation");
const { now } = require("./clock");
const { LockdError } = require("./errors");
const { FailureLog } = require("./failure");
const { LOSS_REPORT } = require("./report");
const { MAX_UNCONFIRMED_MS, sendWithin } = require("./retry");
const { link, sleep } = require("./signals");
const { setPatientTimeout } = require("./timers");

/** @typedef {import("./cancellation").Signal} Signal */
/** @typedef {import("./transport").Request} Request */

// Between these bounds, a release is retried until the lease is about to expire anyway.
const MIN_TIMEOUT_MS = 1000;
const MAX_TIMEOUT_MS = 10000;

/**
 * Releases a grant, and marks it as lost if the cluster had already ended it. The key makes a retry succeed if the
 * first response is lost.
 * @param {import("./transport").Transport} transport
 * @param {import("./grant").Grant} grant
 * @param {Signal} [patience] allows the want's maxOutageMs until it aborts, which does not prevent the release
 * @returns {Promise<LockdError | null>} why the release is unconfirmed; the lease then expires
 */
function release(transport, grant, patience) {
  return grant.isLeaseGone ? Promise.resolve(null) : new Release(transport, grant, { patience }).run();
}

/**
 * Releases the grant of a leader that was told to stop early, and whose callback has settled. Its lease may still live,
 * and keepalives that the network delivers late would renew it, so that nobody leads for another TTL. The margin must
 * pass first, because work that the callback has started may still be stopping.
 * @param {import("./transport").Transport} transport
 * @param {import("./grant").Grant} grant
 * @param {number} marginEndsAt
 * @param {Signal} closing ends the wait and the release, and leaves the lease to expire
 * @returns {Promise<LockdError | null>} as release does
 */
async function releaseAfterMargin(transport, grant, marginEndsAt, closing) {
  await sleep(Math.max(marginEndsAt - now(), 0), closing);
  if (closing.aborted || grant.isLeaseGone) {
    return null;
  }
  const problem = await new Release(transport, grant, { closing }).run();
  return closing.aborted ? null : problem;
}

/** The requests that release one grant. */
class Release {
  /**
   * @param {import("./transport").Transport} transport
   * @param {import("./grant").Grant} grant
   * @param {{patience?: Signal, closing?: Signal}} signals see release and releaseAfterMargin
   */
  constructor(transport, grant, { patience, closing }) {
    this.transport = transport;
    this.grant = grant;
    this.patience = patience;
    this.closing = closing;
    this.action = `release ${grant.want.names.join(", ")}`;
    this.beganAt = now();
    // After a leader's early signal, late keepalives may have renewed the lease.
    const expiresAt = grant.marginEndsAt === null ? grant.deadline + (grant.want.stopMarginMs ?? 0) : Infinity;
    this.timeoutMs = Math.min(Math.max(expiresAt - this.beganAt, MIN_TIMEOUT_MS), MAX_TIMEOUT_MS);
    /** A cluster without a majority expires no lease, so even a late release can record how a job has ended. */
    this.maxOutageMs = patience && !grant.lost ? grant.want.maxOutageMs : 0;
  }

  /** @returns {Promise<LockdError | null>} */
  async run() {
    const { grant } = this;
    if (this.maxOutageMs > this.timeoutMs) {
      await this.awaitCluster();
    }
    const report = grant.lost && grant.report?.exit_status === 0 ? LOSS_REPORT : grant.report;
    const problems = await Promise.all(this.buildRequests().map((request) => this.send(request, report)));
    return problems.find(Boolean) || null;
  }

  /**
   * A release that is sent into an outage can wait in a socket or in a leader's log. It is then applied minutes later,
   * and its lock-delay lengthens the hold by those minutes. A keepalive can wait for the cluster without that harm.
   * Its outcome does not matter, because the release reveals a loss too.
   * @private
   */
  async awaitCluster() {
    const { lease, locks } = this.grant;
    const [path, body] = ["/v1/multilock/keepalive", { lease, locks }];
    const request = { path, namespace: locks[0].namespace, body, isFromHolder: true };
    await sendWithin(this.transport, request, this.maxOutageMs - this.timeoutMs, this.patience);
  }

  /**
   * Names go in the body or the query, where no proxy changes them. Only the route for one lock has a lock-delay.
   * @private
   * @returns {Request[]}
   */
  buildRequests() {
    const { lease, locks, holdUntil } = this.grant;
    if (holdUntil <= now()) {
      const [path, body] = ["/v1/multilock/release", { lease, locks }];
      return [{ path, namespace: locks[0].namespace, key: randomUUID(), body, isFromHolder: true }];
    }
    return locks.map(({ namespace, lock, token }) => ({
      path: `/v1/namespaces/${encodeURIComponent(namespace)}/locks/-/release?lock=${encodeURIComponent(lock)}`,
      namespace, key: randomUUID(), body: { lease, token }, isFromHolder: true,
      currentMembers: () => ({ lock_delay: this.lockDelay() }),
    }));
  }

  /**
   * A delay begins when the cluster applies it, so a retry asks only for the rest of the hold. Retries within one
   * second have the same body.
   * @private
   * @returns {string | undefined}
   */
  lockDelay() {
    const elapsedMs = Math.floor((now() - this.beganAt) / 1000) * 1000;
    const delayMs = Math.ceil(this.grant.holdUntil - this.beganAt) - elapsedMs;
    return delayMs > 0 ? `${delayMs}ms` : undefined;
  }

  /**
   * @private
   * @param {Request} request
   * @param {import("./report").Report | null} report
   * @returns {Promise<LockdError | null>}
   */
  async send(request, report) {
    const firstSentAt = now();
    const outcome = await this.retry(report ? { ...request, body: { ...request.body, ...report } } : request);
    if (outcome instanceof FailureLog) {
      return outcome.toError(this.action);
    }
    const { failure, body } = outcome;
    if (request.currentMembers && failure?.code === "idempotency_mismatch") {
      return null; // only a success stores its key (R8), so a copy with a longer delay has released the lock
    }
    if (failure && !failure.isEnded) {
      // A proxy may refuse the text of a report. The key stays, because another node may have carried out an earlier
      // copy.
      return report ? this.send(request, null) : failure.toError(this.action);
    }
    const wasEnded = failure !== null || (Array.isArray(body.not_held) && body.not_held.length > 0);
    if (!wasEnded) {
      return null;
    }
    // After the deadline, the lease may simply have expired while the release was being retried. After a long retry,
    // the cluster may have forgotten the key of a copy that succeeded.
    if (now() < this.grant.deadline && now() - firstSentAt < MAX_UNCONFIRMED_MS) {
      this.grant.lose("it was taken away before its release", true);
      return null;
    }
    const problem = "the hold ended while no node was reachable, so the history may lack its status";
    return this.maxOutageMs > 0 ? new LockdError(`${this.action}: ${problem}`, { code: "outcome_unknown" }) : null;
  }

  /**
   * Retries a request for the usual time, and then for the rest of maxOutageMs while the patience lasts.
   * @private
   * @param {Request} request
   * @returns {ReturnType<typeof sendWithin>}
   */
  async retry(request) {
    const leftMs = this.beganAt + this.maxOutageMs - now();
    if (leftMs <= this.timeoutMs) {
      return sendWithin(this.transport, request, this.timeoutMs, this.closing);
    }
    const overtime = new Cancellation();
    const cancel = setPatientTimeout(() => link(this.patience, overtime), this.timeoutMs);
    return sendWithin(this.transport, request, leftMs, overtime).finally(cancel);
  }
}

module.exports = { release, releaseAfterMargin };
