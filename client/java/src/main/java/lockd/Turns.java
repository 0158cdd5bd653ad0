package lockd;

import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;

/**
 * Lets calls wait for their lenders. Whoever frees a claim lends it to the next call and wakes only that one, so a turn
 * costs the same however many calls wait.
 *
 * <p>The first in a queue keeps a free name from later calls while it waits for its other names. The exception is a
 * call that holds a further lock inside the lender, which may pass. The first may be waiting for that lock, so both
 * would wait for ever.
 */
final class Turns {
    /**
     * A loop that restarts itself from inside its lock would keep the lock for ever, as each round borrows from the
     * last. It cannot be told from a lender that waits for the call, except by waiting. So from this generation (see
     * {@link Claim#generation}), each call first gives its lender time to end, and more at each further generation.
     */
    private static final int FIRST_PAUSING_GENERATION = 2;
    private static final long FIRST_PAUSE_MS = 10;
    private static final long PAUSE_FACTOR = 10;
    private static final long MAX_PAUSE_MS = 60_000;

    /** Guards all claims. It is no monitor, because up to Java 23 a virtual thread in Object.wait pins its carrier. */
    final ReentrantLock guard = new ReentrantLock();

    private final Session session;

    /** The calls that wait for one claim, the oldest first. */
    static final class Queue {
        private final Set<Waiter> pausing = new LinkedHashSet<>();
        private final Set<Waiter> turns = new LinkedHashSet<>();
        /** Those of the turns that may pass, and that have found this claim lent. */
        private final Set<Waiter> passing = new LinkedHashSet<>();
    }

    private final class Waiter {
        private final Terms terms;
        private final List<Lender> lenders;
        /** The innermost open scope around the call, or null. */
        private final Scope innermost;
        private final Condition woken = guard.newCondition();
        private List<Claim> borrowed = List.of();

        Waiter(Terms terms, List<Lender> lenders, Scope innermost) {
            this.terms = terms;
            this.lenders = lenders;
            this.innermost = innermost;
        }

        boolean isWaiting() {
            return borrowed.isEmpty() && lenders.stream().allMatch(lender -> lender.lendsTo(terms));
        }

        boolean mayPass(Lender lender) {
            return innermost != lender.scope();
        }
    }

    Turns(Session session) {
        this.session = session;
    }

    /** Returns for how long a call of the current thread must {@link #pause} before it borrows from a lender. */
    long pauseMs(Lender lender) {
        if (lender.scope().user == Thread.currentThread()) {
            return 0; // that lender certainly waits for the call
        }
        guard.lock();
        try {
            return pauseMsAt(lender.claim().generation());
        } finally {
            guard.unlock();
        }
    }

    static long pauseMsAt(int generation) {
        if (generation < FIRST_PAUSING_GENERATION) {
            return 0;
        }
        return (long) Math.min(FIRST_PAUSE_MS * Math.pow(PAUSE_FACTOR, generation - FIRST_PAUSING_GENERATION),
                MAX_PAUSE_MS);
    }

    /** Waits until a time, and returns true. It returns false as soon as a lender stops lending. */
    boolean pause(Terms terms, List<Lender> lenders, long end) throws InterruptedException {
        Waiter waiter = new Waiter(terms, lenders, null);
        guard.lock();
        try {
            lenders.forEach(lender -> queueOf(lender).pausing.add(waiter));
            return waitsUntil(waiter, end);
        } finally {
            lenders.forEach(lender -> queueOf(lender).pausing.remove(waiter));
            guard.unlock();
        }
    }

    /** Borrows all names together. It returns none if a lender has stopped lending. */
    List<Claim> borrow(Want want, List<Lender> lenders, Scope innermost, long end) throws InterruptedException {
        Waiter waiter = new Waiter(want.terms(), lenders, innermost);
        guard.lock();
        try {
            lenders.forEach(lender -> queueOf(lender).turns.add(waiter));
            offer(waiter);
            if (waitsUntil(waiter, end)) {
                String problem = ": lent to another call inside the enclosing one";
                throw new LockHeldException(want.action() + problem, List.of(), null);
            }
            return waiter.borrowed;
        } catch (InterruptedException e) {
            if (waiter.borrowed.isEmpty()) {
                throw e;
            }
            Thread.currentThread().interrupt(); // the turn came at the same moment, and the caller must give it back
            return waiter.borrowed;
        } finally {
            leave(waiter);
            lenders.forEach(lender -> lendToNext(lender.claim()));
            guard.unlock();
        }
    }

    /**
     * Ends claims, and returns the grants that nobody uses any more. It ends them before it needs memory, so that such
     * a grant expires even if it cannot be released.
     */
    List<Grant> giveBack(List<Claim> claims) {
        lockEvenWithoutMemory();
        try {
            for (int i = 0; i < claims.size(); i++) {
                claims.get(i).end();
            }
            wake(claims);
            List<Grant> unused = new ArrayList<>(1);
            for (Claim claim : claims) {
                if (claim.staying != null) {
                    lendToNext(claim.staying);
                } else if (claim.wasLastOfGrant) {
                    unused.add(claim.grant);
                }
            }
            return unused;
        } finally {
            guard.unlock();
        }
    }

    private void lockEvenWithoutMemory() {
        try {
            guard.lock();
        } catch (OutOfMemoryError e) { // for a place in its queue
            while (!guard.tryLock()) {
                Thread.yield();
            }
        }
    }

    /** Wakes all calls that wait for some claims, because those have ended or are lost, or the client is closing. */
    void wake(List<Claim> claims) {
        guard.lock();
        try {
            for (Claim claim : claims) {
                if (claim.queue != null) {
                    claim.queue.pausing.forEach(waiter -> waiter.woken.signal());
                    claim.queue.turns.forEach(waiter -> waiter.woken.signal());
                }
            }
        } finally {
            guard.unlock();
        }
    }

    /** Returns whether the call is still waiting when the time has come. */
    private boolean waitsUntil(Waiter waiter, long end) throws InterruptedException {
        while (waiter.isWaiting()) {
            session.lifecycle.checkOpen();
            long leftMs = end - session.clock.now();
            if (leftMs <= 0) {
                return true;
            }
            waiter.woken.await(leftMs, TimeUnit.MILLISECONDS);
        }
        return false;
    }

    private void lendToNext(Claim claim) {
        Queue queue = claim.queue;
        if (queue == null || queue.turns.isEmpty() || claim.isLent()) {
            return;
        }
        offer(first(queue.turns));
        while (!claim.isLent() && !queue.passing.isEmpty()) {
            Waiter waiter = first(queue.passing);
            queue.passing.remove(waiter);
            offer(waiter);
        }
    }

    /**
     * Lends a call its names if all are due. Otherwise it gets another offer from the lender that is in its way: as the
     * first of the turns there, or as one that may pass.
     */
    private void offer(Waiter waiter) {
        if (!waiter.isWaiting()) {
            return;
        }
        for (Lender lender : waiter.lenders) {
            if (!isDue(waiter, lender)) {
                if (waiter.mayPass(lender)) {
                    queueOf(lender).passing.add(waiter);
                }
                return;
            }
        }
        waiter.borrowed = waiter.lenders.stream().map(lender -> lender.claim().lend(waiter.terms.mode)).toList();
        leave(waiter);
        waiter.woken.signal();
    }

    private static boolean isDue(Waiter waiter, Lender lender) {
        Claim claim = lender.claim();
        return claim.mode == Mode.SHARED
                || !claim.isLent() && (waiter.mayPass(lender) || first(claim.queue.turns) == waiter);
    }

    private static void leave(Waiter waiter) {
        for (Lender lender : waiter.lenders) {
            queueOf(lender).turns.remove(waiter);
            queueOf(lender).passing.remove(waiter);
        }
    }

    private static Queue queueOf(Lender lender) {
        Claim claim = lender.claim();
        if (claim.queue == null) {
            claim.queue = new Queue();
        }
        return claim.queue;
    }

    private static Waiter first(Set<Waiter> waiters) {
        return waiters.iterator().next();
    }
}
