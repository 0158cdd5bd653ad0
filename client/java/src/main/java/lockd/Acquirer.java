package lockd;

import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;

/** Gets grants from the cluster, and keeps a crowd of callers from using up the connections. */
final class Acquirer {
    static final CompletableFuture<Void> IMMEDIATELY = CompletableFuture.completedFuture(null);

    /** Further calls wait in the client. Waits for different locks share no bound, because that could deadlock. */
    private static final int MAX_WAITS_PER_LOCK = 32;
    /** For each namespace, so that a group without a leader delays no other. */
    private static final int MAX_TRIES = 64;
    /** With more open waits than this, a call tries first, so that a free lock needs no further connection. */
    private static final int MAX_DIRECT_WAITS = 64;

    private final Session session;
    private final SupersedeOrder supersedeOrder;
    private final Gates<Set<LockName>> waits = new Gates<>(MAX_WAITS_PER_LOCK);
    private final Gates<String> tries = new Gates<>(MAX_TRIES);
    private final AtomicInteger openWaits = new AtomicInteger();

    Acquirer(Session session) {
        this.session = session;
        supersedeOrder = new SupersedeOrder(session);
    }

    /**
     * Waits until a time, or tries the locks if that has passed.
     *
     * @param heldLeases see {@link Chain#heldLeases}
     */
    Grant acquire(Want want, long end, String heldLeases) throws InterruptedException {
        if (want.terms().waitMs == 0) { // a try supersedes nothing
            return tryOnce(want, end, heldLeases);
        }
        if (want.terms().supersedes) { // the cluster orders ranks by their numbers
            return want.terms().rank == null ? supersedeOrder.acquire(want, end, heldLeases)
                    : new Acquisition(session, want, end, heldLeases).run(IMMEDIATELY);
        }
        Set<LockName> locks = want.names().size() == 1 ? Set.of(want.names().get(0)) : new HashSet<>(want.names());
        try (var visit = waits.visit(locks)) {
            // Without a seat the wait is over, and a try shows who has the lock, or that no node responds.
            return visit.awaitSeat(end - session.clock.now())
                    ? waitFor(want, end, heldLeases) : tryOnce(want, end, heldLeases);
        }
    }

    /** Without a seat, it still sends its request while half of the limit for outages is left. */
    private Grant tryOnce(Want want, long beganAt, String heldLeases) throws InterruptedException {
        try (var visit = tries.visit(want.names().get(0).namespace())) {
            visit.awaitSeat(beganAt + want.maxOutageAtStartMs() / 2 - session.clock.now());
            return new Acquisition(session, want, beganAt, heldLeases).run(IMMEDIATELY);
        }
    }

    private Grant waitFor(Want want, long end, String heldLeases) throws InterruptedException {
        try {
            Grant grant = openWaits.incrementAndGet() > MAX_DIRECT_WAITS ? tryFirst(want, heldLeases) : null;
            return grant != null ? grant : new Acquisition(session, want, end, heldLeases).run(IMMEDIATELY);
        } finally {
            openWaits.decrementAndGet();
        }
    }

    /** Returns null if a wait could still succeed. */
    private Grant tryFirst(Want want, String heldLeases) throws InterruptedException {
        try {
            return tryOnce(want, session.clock.now(), heldLeases);
        } catch (LockdException e) {
            if (e instanceof LockHeldException || "unavailable".equals(e.code())) {
                return null;
            }
            throw e;
        }
    }
}
