package lockd;

import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Gets grants from the cluster, and keeps a crowd of callers for one lock from using up the connections. */
final class Acquirer {
    static final CompletableFuture<Void> IMMEDIATELY = CompletableFuture.completedFuture(null);

    /** Further calls wait in the client. Waits for different locks share no bound, because that could deadlock. */
    private static final int MAX_WAITS_PER_LOCK = 32;

    private final Session session;
    private final SupersedeOrder supersedeOrder;
    private final Map<Set<LockName>, Seats> seatsByLocks = new ConcurrentHashMap<>();

    private static final class Seats {
        private final Semaphore free = new Semaphore(MAX_WAITS_PER_LOCK, true);
        /** Guarded by the entry of the map. */
        private int callers;
    }

    Acquirer(Session session) {
        this.session = session;
        supersedeOrder = new SupersedeOrder(session);
    }

    /**
     * Waits until a time, or tries the locks if that has passed.
     *
     * @param heldLeases see {@link Scope#heldLeases}
     */
    Grant acquire(Want want, long end, String heldLeases) throws InterruptedException {
        if (want.terms().supersedes && want.terms().rank == null) { // the cluster orders ranks by their numbers
            return supersedeOrder.acquire(want, end, heldLeases);
        }
        if (want.terms().waitMs == 0 || want.terms().supersedes) {
            return new Acquisition(session, want, end, heldLeases).run(IMMEDIATELY);
        }
        Set<LockName> locks = want.names().size() == 1 ? Set.of(want.names().get(0)) : new HashSet<>(want.names());
        Seats seats = seatsByLocks.compute(locks, (key, found) -> {
            Seats joined = found == null ? new Seats() : found;
            joined.callers++;
            return joined;
        });
        boolean isSeated = false;
        try {
            // Without a seat the wait is over, and a try shows who has the lock, or that no node responds.
            isSeated = seats.free.tryAcquire(end - session.clock.now(), TimeUnit.MILLISECONDS);
            return new Acquisition(session, want, end, heldLeases).run(IMMEDIATELY);
        } finally {
            if (isSeated) {
                seats.free.release();
            }
            seatsByLocks.compute(locks, (key, left) -> --left.callers == 0 ? null : left);
        }
    }
}
