package lockd;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * Releases one grant, and marks it as lost if the cluster had already ended it. A release that no node confirms is only
 * a warning, because the lease then expires.
 */
final class Release {
    /** Between these bounds, a release is retried until the lease is about to expire anyway. */
    private static final long MIN_TIMEOUT_MS = 1000;
    private static final long MAX_TIMEOUT_MS = 10_000;
    /** For the locks that are left after one was lost. The status is the one of "lockd run". */
    private static final Grant.Report LOSS_REPORT = new Grant.Report(124, "a lock was lost");

    private final Session session;
    private final Grant grant;
    private final long beganAt;
    private final long timeoutMs;
    private final List<Retry<Wire.Released>> requests = new ArrayList<>(1);

    private boolean isPatient;

    Release(Session session, Grant grant) {
        this.session = session;
        this.grant = grant;
        session.renewer.remove(grant);
        beganAt = session.clock.now();
        long leftMs = grant.deadline() + grant.want.terms().stopMarginMs - beganAt;
        timeoutMs = Math.min(Math.max(leftMs, MIN_TIMEOUT_MS), MAX_TIMEOUT_MS);
    }

    /** Blocks for at most the call's limit for outages. It works in an interrupted thread, which stays so. */
    void run() {
        if (isAfterEarlySignal()) {
            planAfterMargin();
            return;
        }
        long maxOutageMs = grant.want.terms().maxOutageMs;
        if (maxOutageMs > timeoutMs && grant.loss() == null) {
            runPatiently(beganAt + maxOutageMs);
            return;
        }
        long limitMs = Math.min(maxOutageMs == 0 ? Clock.NEVER : maxOutageMs, timeoutMs + Attempts.TIMEOUT_MS);
        try (var visit = session.releases.visit(grant.locks.get(0).namespace())) {
            Waits.uninterruptibly(Math.min(limitMs, timeoutMs) / 2, visit::awaitSeat);
            CompletableFuture<Void> done = start();
            Waits.uninterruptibly(beganAt + limitMs - session.clock.now(), ms -> Waits.await(done, ms));
        }
    }

    /** Releases in the background. */
    CompletableFuture<Void> start() {
        if (isAfterEarlySignal()) {
            planAfterMargin();
            return Acquirer.IMMEDIATELY;
        }
        return start(session.clock.now() + timeoutMs);
    }

    private boolean isAfterEarlySignal() {
        return grant.marginEndsAt() != Clock.NEVER;
    }

    /**
     * A leader was told to stop early, and its task has returned. Its lease may still live, and keepalives that the
     * network delivers late would renew it, so that nobody leads for another TTL. The margin must pass first, because
     * work that the task has started may still be stopping. Closing the client does not wait for any of this, and
     * leaves the lease to expire.
     */
    private void planAfterMargin() {
        if (!session.lifecycle.isClosing()) {
            session.threads.timers.after(Math.max(grant.marginEndsAt() - beganAt, 0), this::startUnlessClosing);
        }
    }

    private void startUnlessClosing() {
        if (session.lifecycle.isClosing()) {
            return;
        }
        CompletableFuture<Void> done = start(session.clock.now() + MAX_TIMEOUT_MS);
        Lifecycle.Work work = session.lifecycle.begin(() -> requests.forEach(request -> request.endBy(beganAt)));
        done.whenComplete((none, error) -> work.end());
    }

    /**
     * A cluster without a majority expires no lease, so even a late release can record how a job has ended. An
     * interrupt, or closing the client, ends that extra time but not the release.
     */
    private void runPatiently(long endsAt) {
        isPatient = true;
        CompletableFuture<Void> done = null;
        try {
            awaitCluster(endsAt - timeoutMs);
            done = start(endsAt);
            session.lifecycle.await(done, endsAt - session.clock.now() + Attempts.TIMEOUT_MS);
            return;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (ClientClosedException e) {
            // Closing waits for the rest.
        }
        CompletableFuture<Void> hurried = done == null ? start() : done;
        requests.forEach(request -> request.endBy(session.clock.now() + timeoutMs));
        Waits.uninterruptibly(timeoutMs + Attempts.TIMEOUT_MS, ms -> Waits.await(hurried, ms));
    }

    /**
     * A release that is sent into an outage can wait in a socket or in a leader's log. It is then applied minutes
     * later, and its lock-delay lengthens the hold by those minutes. A keepalive can wait for the cluster without that
     * harm. Its outcome does not matter, because the release reveals a loss too.
     */
    private void awaitCluster(long endsAt) throws InterruptedException {
        if (grant.holdUntil <= beganAt) {
            return;
        }
        var body = new Wire.Keepalive(grant.lease, null, grant.tokens());
        var request = Request.renewal("/v1/multilock/keepalive", body, Wire.Renewal.class, response -> true);
        var keepalive = new Retry<>(session, this::action, () -> request, endsAt, Clock.NEVER)
                .warnOfOutageIf(isPatient).start();
        try {
            session.lifecycle.await(keepalive.result, endsAt - session.clock.now());
        } finally {
            keepalive.result.complete(null);
        }
    }

    private CompletableFuture<Void> start(long endsAt) {
        if (grant.isLeaseGone()) {
            return Acquirer.IMMEDIATELY;
        }
        long maxOutageMs = grant.want.terms().maxOutageMs;
        long maxHedgeDelayMs = maxOutageMs == 0 ? Clock.NEVER : maxOutageMs / 2;
        List<Wire.Token> locks = grant.tokens();
        // A delay differs between retries, so each lock needs a key of its own to show that it has been released.
        boolean isOneRequest = locks.size() > 1 && grant.holdUntil <= beganAt;
        long sentAt = session.clock.now();
        List<CompletableFuture<Void>> ends = new ArrayList<>(1);
        for (List<Wire.Token> part : isOneRequest ? List.of(locks) : locks.stream().map(List::of).toList()) {
            var retry = new Retry<>(session, this::action, requestsFor(part), endsAt, maxHedgeDelayMs)
                    .warnOfOutageIf(isPatient);
            requests.add(retry);
            ends.add(retry.start().result.thenAccept(response -> handle(retry, response, sentAt)));
        }
        CompletableFuture<Void> done = CompletableFuture.allOf(ends.toArray(new CompletableFuture<?>[0]));
        session.lifecycle.track(done);
        return done;
    }

    private Supplier<Request<Wire.Released>> requestsFor(List<Wire.Token> locks) {
        Map<String, String> key = Map.of("Idempotency-Key", Request.newKey());
        Wire.Token first = locks.get(0);
        boolean isSingle = locks.size() == 1;
        String path = isSingle
                ? new LockName(first.namespace(), first.lock()).path("/release") : "/v1/multilock/release";
        Grant.Report told = grant.report;
        Grant.Report report = grant.loss() != null && told != null && told.status() == 0 ? LOSS_REPORT : told;
        return () -> {
            var body = new Wire.Release(grant.lease, isSingle ? first.token() : null, isSingle ? null : locks,
                    lockDelay(), report == null ? null : report.status(), report == null ? null : report.reason());
            return new Request<>(path, first.namespace(), key, Wire.JSON.toJson(body), 0, Wire.Released.class,
                    response -> true);
        };
    }

    /**
     * A delay begins when the cluster applies it, so a retry asks only for the rest of the hold. Retries within one
     * second have the same body.
     */
    private String lockDelay() {
        long elapsedMs = (session.clock.now() - beganAt) / 1000 * 1000;
        long delayMs = grant.holdUntil - beganAt - elapsedMs;
        return delayMs > 0 ? Wire.duration(delayMs) : null;
    }

    private void handle(Retry<Wire.Released> retry, Response<Wire.Released> response, long firstSentAt) {
        Failure failure = response == null ? null : response.failure();
        if (failure != null && "idempotency_mismatch".equals(failure.code())) {
            return; // only a success stores its key (R8), so a copy with a longer delay has released the lock
        }
        if (response == null || failure != null && !failure.isEnded()) {
            session.threads.warn(retry.error().getMessage() + "; the lock stays held until its lease expires");
            return;
        }
        if (failure == null && Wire.listOf(response.body().notHeld()).isEmpty()) {
            return;
        }
        // After the deadline, the lease may simply have expired while the release was being retried. After a long
        // retry, the cluster may have forgotten the key of a copy that succeeded.
        long now = session.clock.now();
        if (now < grant.deadline() && now - firstSentAt < Attempts.MAX_UNCONFIRMED_MS) {
            grant.lose("it was taken away before its release", true);
        } else if (grant.want.terms().isJob && grant.loss() == null) {
            session.threads.warn(action() + ": the hold ended while no node was reachable, "
                    + "so the history may lack its status");
        }
    }

    private String action() {
        return "release " + LockName.join(grant.want.names());
    }
}
