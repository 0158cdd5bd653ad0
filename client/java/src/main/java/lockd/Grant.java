package lockd;

import java.util.List;

/** The locks that one acquire has got from the cluster, with their lease and their deadline. */
final class Grant {
    /** The share of a promise that is given up, because the cluster's clock may run faster than this one. */
    private static final int DRIFT_PERCENT = 2;
    /** How long the work has to stop after it is notified of a loss, before others may get the locks. */
    private static final long MARGIN_MS = 100;
    /** A holder that dies while its lease has the hold as its TTL looks alive for the whole hold. */
    private static final long MAX_SHORTEN_DELAY_MS = 10_000;
    /** Half of it is the longest outage that a job waits out at its start by default. */
    private static final long MAX_PROMISE_MS = 600_000;
    /** As fields, these exist before the loss. A literal would need memory at its first use. */
    private static final String NOT_RENEWED = "it was not renewed in time: ";
    private static final String PAUSED = "the JVM or the machine was paused";

    /** Has only the name that was granted, if any one would do. */
    final Want want;
    final List<Wire.Granted> locks;
    final boolean wasAny;
    final Renewer.Progress renewal = new Renewer.Progress();

    /** The secret. It changes when the cluster's key is rotated. */
    volatile String lease;
    /** Until when the locks stay closed to others, even after their release. */
    volatile long holdUntil;
    /** For the release; null for none. */
    volatile Report report;
    /** Changes only under the monitor of {@link Lending}. */
    volatile int claimedNames;

    private final Clock clock;
    private final Watchdog watchdog;
    private volatile long deadline = -Clock.NEVER;
    /** Null while it is held. */
    private volatile String lossReason;
    private volatile String lossDetail;
    private volatile boolean isLeaseGone;
    private volatile long marginEndsAt = Clock.NEVER;

    /** How the work has ended. It repairs bad values, because an exception could skip the release. */
    record Report(int status, String reason) {
        /** A node cuts a reason much shorter, but only after it has removed secrets, which it must see whole. */
        private static final int MAX_REASON_LENGTH = 1024;

        Report {
            status = status >= 0 && status <= 255 ? status : 255;
            reason = reason == null || reason.isBlank() ? null
                    : reason.substring(0, Math.min(reason.length(), MAX_REASON_LENGTH));
        }
    }

    Grant(Session session, Want asked, Response<Wire.Acquired> response) {
        clock = session.clock;
        watchdog = session.watchdog;
        Wire.Acquired body = response.body();
        locks = asked.grantedLocks(body);
        wasAny = asked.isAny();
        want = wasAny ? asked.withNames(List.of(locks.get(0).name())) : asked;
        lease = body.lease();
        long now = clock.now();
        holdUntil = now + want.terms().holdMs;
        extend(response.sentAt(), body.waitedMs() + body.expiresInMs());
        if (deadline - now < ttlMs() * 2 / 3) {
            renewal.dueAt = now;
        }
        renewal.hasLongTtl = want.terms().holdMs > ttlMs();
        renewal.shortenAt = now + shortenDelayMs();
    }

    /** Returns the pause between the grant, or a confirmed change of the TTL, and the next change. */
    long shortenDelayMs() {
        return Math.min(ttlMs() / 3, MAX_SHORTEN_DELAY_MS);
    }

    long ttlMs() {
        return want.terms().ttlMs;
    }

    /** Returns what a job asks for with each extension of its promise, or 0 if keepalives give it about as much. */
    long promiseMs() {
        long promiseMs = Math.min(want.terms().holdMs, MAX_PROMISE_MS);
        return want.terms().isJob && promiseMs >= 2 * ttlMs() ? promiseMs : 0;
    }

    /** Returns whether a lock still has one of its names. Otherwise its release is due, or over. */
    boolean isInUse() {
        return claimedNames > 0;
    }

    /** Returns when the work must have been told to stop. */
    long deadline() {
        return deadline;
    }

    String leaseId() {
        return lease.split("\\.", 2)[0];
    }

    List<Wire.Token> tokens() {
        return locks.stream().map(lock -> new Wire.Token(lock.namespace(), lock.lock(), lock.token())).toList();
    }

    /** Returns whether a new grant is past its deadline, or has no time for a keepalive but a retry would get more. */
    boolean isTooLate(Wire.Acquired response) {
        long leftMs = deadline - clock.now();
        return leftMs <= 0 || leftMs < ttlMs() / 6 && response.expiresInMs() > ttlMs() / 2;
    }

    /** Applies the promise of a grant or a renewal. An earlier one holds in any case. */
    synchronized void extend(long sentAt, long promisedMs) {
        long promisedDespiteDriftMs = promisedMs * (100 - DRIFT_PERCENT) / 100;
        // A loss is noticed only at the next tick.
        long timeToStopMs = Loop.TICK_MS + MARGIN_MS + want.terms().stopMarginMs;
        deadline = Math.max(deadline, sentAt + promisedDespiteDriftMs - timeToStopMs);

        long expiresAt = sentAt + Math.min(promisedMs, ttlMs());
        long twoThirdsLeftAt = expiresAt - ttlMs() * 2 / 3;
        long earliestAt = clock.now() + ttlMs() / 10; // if the response was late, or promised little
        renewal.dueAt = Math.max(twoThirdsLeftAt, earliestAt);
    }

    /** Returns whether the locks are still held. If their deadline has passed, it loses them. */
    boolean check() {
        return lossReason == null && check(clock.now());
    }

    /** Is {@link #check()} at a recent time. It needs no memory. */
    boolean check(long now) {
        if (lossReason == null && now >= deadline) {
            String failure = renewal.lastFailure;
            loseByDeadline(now, failure == null ? PAUSED : failure);
        }
        return lossReason == null;
    }

    private synchronized void loseByDeadline(long now, String detail) {
        long marginMs = want.terms().stopMarginMs;
        if (lossReason == null && marginMs > 0) {
            marginEndsAt = now + marginMs;
        }
        lose(NOT_RENEWED, detail, marginMs == 0);
    }

    void lose(String reason, boolean hasLeaseEnded) {
        lose(reason, "", hasLeaseEnded);
    }

    private synchronized void lose(String reason, String detail, boolean hasLeaseEnded) {
        if (lossReason == null) {
            isLeaseGone = hasLeaseEnded;
            lossDetail = detail;
            lossReason = reason;
            watchdog.wake();
        }
    }

    /** Returns the message of the loss, or null. */
    String loss() {
        return lossReason == null ? null : "lost " + LockName.join(want.names()) + ": " + lossReason + lossDetail;
    }

    /** Returns when a leader that has lost it by its early deadline may release it, or else {@link Clock#NEVER}. */
    long marginEndsAt() {
        return marginEndsAt;
    }

    /** Returns whether there is nothing left to release. */
    boolean isLeaseGone() {
        return isLeaseGone;
    }
}
