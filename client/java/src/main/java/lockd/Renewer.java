package lockd;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Renews the grants of a client in batches, and loses those that it cannot keep.
 *
 * <p>Each grant has the time and the node of its next keepalive. Sending one plans the next, at another node, in case
 * no response comes. No keepalive is cancelled for that, because a late success is as good as any: a deadline counts
 * from the time at which its request was sent. The {@link Watchdog} watches the deadlines.
 *
 * <p>It runs in the thread of the renewals' {@link Lane}. Each tick finds its work anew, so no error lasts.
 */
final class Renewer {
    private static final int MAX_BATCH = 1000;
    private static final int MAX_TTL_CHANGES = 32;
    private static final long MIN_TIMEOUT_MS = 2000;
    private static final long MAX_TIMEOUT_MS = 10_000;

    private final Session session;
    private final Nodes nodes;
    private final Set<Grant> grants = ConcurrentHashMap.newKeySet();
    private final EventLoop loop;

    /** The state of one grant's renewals. What is not volatile belongs to the thread for renewals. */
    static final class Progress {
        volatile long dueAt;
        /** Why the last keepalive has not succeeded, or null. */
        volatile String lastFailure;
        /** Whether the lease may have the minimum hold, or a job's promise, as its TTL. */
        volatile boolean hasLongTtl;
        volatile long shortenAt;
        /** Whether an attempt to change it is open, which ends before shortenAt. */
        volatile boolean isShortening;

        /** The keepalives since the last success. */
        private int attempts;
        /** That got the last of them. */
        private Node node;
    }

    /**
     * Grants share a keepalive only if their TTLs are within a factor of two, so that a short one sets no other's pace.
     * Retries go apart, so that the leases of a group without a leader delay no others.
     */
    private record Batch(Node node, int ttlClass, boolean isRetry) {
    }

    Renewer(Session session) {
        this.session = session;
        nodes = session.transport.nodes;
        loop = session.transport.renewals.loop;
        loop.addTicker(this::tick);
        session.transport.reserveConnectionsWhile(() -> !grants.isEmpty());
    }

    void add(Grant grant) {
        grants.add(grant);
        session.transport.grantSeenAt = session.clock.now();
        loop.keepTicking();
    }

    void remove(Grant grant) {
        grants.remove(grant);
    }

    private boolean tick() {
        long now = session.clock.now();
        boolean isAnyDue = false;
        boolean isAnyTtlToChange = false;
        for (Grant grant : grants) {
            if (!grant.isInUse() || !grant.check(now)) {
                grants.remove(grant);
                continue;
            }
            isAnyDue |= needsKeepalives(grant, now) && now >= grant.renewal.dueAt;
            isAnyTtlToChange |= needsTtlChange(grant, now);
        }
        if (isAnyDue) {
            sendKeepalives(now);
        }
        if (isAnyTtlToChange) {
            changeTtls(now);
        }
        return !grants.isEmpty();
    }

    private static boolean needsTtlChange(Grant grant, long now) {
        boolean needsPromise = grant.promiseMs() > 0 && grant.deadline() - now <= grant.promiseMs() / 2;
        return grant.renewal.hasLongTtl || needsPromise;
    }

    private void changeTtls(long now) {
        long open = grants.stream()
                .filter(grant -> grant.renewal.isShortening && now < grant.renewal.shortenAt).count();
        grants.stream().filter(grant -> needsTtlChange(grant, now) && now >= grant.renewal.shortenAt)
                .limit(Math.max(MAX_TTL_CHANGES - open, 0)).forEach(grant -> {
                    if (grant.renewal.hasLongTtl) {
                        shortenTtl(grant);
                    } else {
                        extendPromise(grant);
                    }
                });
    }

    private void sendKeepalives(long now) {
        batchesAt(now).forEach((batch, members) -> {
            for (int from = 0; from < members.size(); from += MAX_BATCH) {
                renew(batch.node(), members.subList(from, Math.min(from + MAX_BATCH, members.size())));
            }
        });
    }

    /** Returns the batches that have a grant which is due. Those that would soon be due come along. */
    private Map<Batch, List<Grant>> batchesAt(long now) {
        Map<Batch, List<Grant>> batches = new HashMap<>();
        Node current = nodes.current();
        for (Grant grant : grants) {
            Progress progress = grant.renewal;
            boolean isRetry = progress.attempts > 0;
            if (needsKeepalives(grant, now) && now + (isRetry ? 0 : grant.ttlMs() / 6) >= progress.dueAt) {
                int ttlClass = Long.numberOfLeadingZeros(grant.ttlMs());
                Batch batch = new Batch(isRetry ? nodes.after(progress.node) : current, ttlClass, isRetry);
                batches.computeIfAbsent(batch, key -> new ArrayList<>()).add(grant);
            }
        }
        batches.values().removeIf(members -> members.stream().noneMatch(grant -> now >= grant.renewal.dueAt));
        return batches;
    }

    /** A keepalive would extend a hold, so a lease with that TTL gets one only if it would otherwise soon expire. */
    private static boolean needsKeepalives(Grant grant, long now) {
        return !grant.renewal.hasLongTtl || grant.deadline() - now <= grant.ttlMs() * 2 / 3;
    }

    private void renew(Node node, List<Grant> batch) {
        long ttlMs = batch.stream().mapToLong(Grant::ttlMs).min().orElseThrow();
        int attempts = batch.stream().mapToInt(grant -> grant.renewal.attempts).min().orElseThrow();
        // The patience grows once each node has had its turn, so that slow nodes do not get ever more copies.
        long patienceMs = Math.min(Attempts.HEDGE_DELAY_MS << Math.min(attempts / nodes.all().size(), 3), ttlMs / 9);
        long retryAt = session.clock.now() + patienceMs;
        for (Grant grant : batch) {
            grant.renewal.attempts++;
            grant.renewal.node = node;
            grant.renewal.dueAt = retryAt;
            grant.renewal.lastFailure = Objects.requireNonNullElse(grant.renewal.lastFailure, node + " is silent");
        }
        var body = new Wire.Keepalives(batch.stream().map(grant -> grant.lease).toList());
        var request = Request.backgroundRenewal("/v1/leases/keepalive", body, Wire.Renewals.class, response ->
                response.results() != null && response.results().size() == batch.size()
                        && !response.results().contains(null));
        long timeoutMs = Math.min(Math.max(ttlMs / 3, MIN_TIMEOUT_MS), MAX_TIMEOUT_MS);
        Consumer<Response<Wire.Renewals>> handler =
                response -> loop.execute(() -> handle(batch, ttlMs, retryAt, response));
        session.transport.send(node, request, timeoutMs, handler).thenAccept(handler);
    }

    /** The keepalive has planned the next one for retryAt, by which a grant shows that none has been sent since. */
    private void handle(List<Grant> batch, long ttlMs, long retryAt, Response<Wire.Renewals> response) {
        boolean isLatest = batch.stream().anyMatch(grant -> grant.renewal.dueAt == retryAt);
        List<Grant> failed = new ArrayList<>();
        for (int i = 0; i < batch.size(); i++) {
            Grant grant = batch.get(i);
            String failure = response.failure() != null
                    ? response.failure().detail() : apply(grant, response.sentAt(), response.body().results().get(i));
            if (failure == null) {
                grant.renewal.attempts = 0;
            } else if (grant.renewal.dueAt == retryAt) {
                grant.renewal.lastFailure = response.node() + ": " + failure;
                failed.add(grant);
            }
        }
        // A node that has renewed nothing may be cut off, and one that was slower than the next may hang.
        if (failed.size() == batch.size() || isLatest && failed.isEmpty() && response.node() != nodes.current()) {
            nodes.noteFailure(failed.isEmpty() ? nodes.current() : response.node());
        }
        if (!failed.isEmpty()) {
            // In a partition, a balancer may send most retries to nodes that cannot serve them, so there must be many.
            // With a fixed pause, a round robin could send one client to the same node each time.
            long backoffMs = Attempts.pauseAfter(failed.get(0).renewal.attempts, nodes.all().size(), 0);
            long dueAt = session.clock.now() + Math.min(backoffMs, ThreadLocalRandom.current().nextLong(ttlMs / 30));
            failed.forEach(grant -> grant.renewal.dueAt = dueAt);
        }
    }

    /** Applies the result for one lease. It returns why the keepalive must be retried, or null. */
    private String apply(Grant grant, long sentAt, Wire.Renewal result) {
        if (!grants.contains(grant) || !grant.check()) {
            return null; // a late response neither brings a lock back, nor loses one that was released
        }
        if (result.lease() != null) {
            grant.lease = result.lease();
        }
        List<Wire.Loss> lost = Wire.listOf(result.lost());
        if ("lease_not_found".equals(result.code())) {
            grant.lose("it was taken away, or has expired while this machine was paused: see \"lockd history\"", true);
        } else if (result.needsRetry()) {
            return result.code();
        } else if (!lost.isEmpty() || result.lostCount() > 0) {
            grant.lose("it was taken away" + (lost.isEmpty() ? "" : ": " + lost.get(0).reason()), false);
        } else {
            grant.renewal.lastFailure = null;
            grant.extend(sentAt, result.expiresInMs());
            if (grant.promiseMs() > 0 && result.ttlMs() > grant.ttlMs()) {
                grant.renewal.hasLongTtl = true; // a request that raises it can arrive after the one that lowers it
            }
        }
        return null;
    }

    /**
     * A job that outlasts its hold would be left with its TTL in an outage, and a long TTL would hide a dead host. So
     * it raises its TTL and immediately lowers it again. The cluster keeps what it has promised meanwhile (R6).
     */
    private void extendPromise(Grant grant) {
        changeTtl(grant, grant.promiseMs()).thenRun(() -> {
            grant.renewal.hasLongTtl = true; // a request that has failed may still have raised the TTL
            shortenTtl(grant);
        });
    }

    /**
     * Gives a lease the TTL of its lock in place of the hold, which also renews it. The cluster keeps earlier promises.
     * The result completes with the end of this attempt. After a failure, another follows.
     */
    CompletableFuture<Void> shortenTtl(Grant grant) {
        return changeTtl(grant, grant.ttlMs()).thenAccept(isConfirmed -> {
            grant.renewal.isShortening = false;
            if (isConfirmed) {
                grant.renewal.hasLongTtl = false;
            }
            long pauseMs = isConfirmed ? grant.shortenDelayMs() : Attempts.HEDGE_DELAY_MS;
            grant.renewal.shortenAt = session.clock.now() + pauseMs;
        });
    }

    /** Renews a lease with a TTL, and applies the response. The result is false if the change must be retried. */
    private CompletableFuture<Boolean> changeTtl(Grant grant, long ttlMs) {
        var body = new Wire.Keepalive(grant.lease, Wire.duration(ttlMs), null);
        var request = Request.renewal("/v1/multilock/keepalive", body, Wire.Renewal.class, response -> true);
        long endsAt = session.clock.now() + Math.min(grant.ttlMs() / 3, MAX_TIMEOUT_MS);
        grant.renewal.shortenAt = endsAt + Attempts.HEDGE_DELAY_MS;
        grant.renewal.isShortening = true;
        return Retry.start(session, () -> "renew", request, endsAt).result.thenApply(response -> {
            if (response != null && response.failure() == null) {
                return apply(grant, response.sentAt(), response.body()) == null;
            }
            if (response != null && response.failure().isEnded() && grants.contains(grant)) {
                boolean hasLeaseEnded = "lease_not_found".equals(response.failure().code());
                grant.lose("it was taken away: " + response.failure().detail(), hasLeaseEnded);
            }
            return false;
        });
    }
}
