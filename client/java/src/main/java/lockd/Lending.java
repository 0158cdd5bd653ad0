package lockd;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

/** Gets a call its locks, from the calls that enclose it or from the cluster. Its monitor guards all claims. */
final class Lending {
    /** How soon a call that waits for its turn notices a loss, or that the client is closing. */
    private static final long POLL_MS = 50;

    private final Session session;

    Lending(Session session) {
        this.session = session;
    }

    /** Closing waits for the whole call, or it could miss a grant that has no HeldLock yet. */
    HeldLock lock(Want want) throws InterruptedException {
        Lifecycle.Work work = session.lifecycle.begin(() -> { });
        try {
            return borrowOrAcquire(want);
        } finally {
            work.end();
        }
    }

    /** Decides again after each wait, because the lenders may have ended meanwhile. */
    private HeldLock borrowOrAcquire(Want want) throws InterruptedException {
        Terms terms = want.terms();
        long end = session.clock.now() + terms.waitMs;
        boolean mayBorrow = terms.mode != Mode.PERMIT && !want.isAny() && terms.holdMs == 0 && !terms.supersedes
                && (terms.isReentrant || terms.mode == Mode.SHARED);
        for (boolean hasTried = false; ; hasTried = true) {
            Scope around = Scope.around(terms);
            List<Claim> lenders = mayBorrow ? lendersOf(want, around) : List.of();
            boolean areAllShared = lenders.stream().allMatch(lender -> lender.mode == Mode.SHARED);
            if (lenders.isEmpty() || !terms.isReentrant && !areAllShared) {
                return hold(want, acquire(want, end, around), List.of(), around);
            }
            checkBorrowing(want, lenders, areAllShared);
            // Without the option, a shared call borrows only if a queued writer would make it wait for itself.
            HeldLock lock = terms.isReentrant || hasTried ? borrow(want, lenders, end, around) : tryOwn(want, around);
            if (lock != null) {
                return lock;
            }
        }
    }

    /** Is {@link #lock} for a call that never borrows. */
    HeldLock lockAtCluster(Want want) throws InterruptedException {
        Scope around = Scope.around(want.terms());
        Lifecycle.Work work = session.lifecycle.begin(() -> { });
        try {
            return hold(want, acquire(want, session.clock.now() + want.terms().waitMs, around), List.of(), around);
        } finally {
            work.end();
        }
    }

    /** Ends claims, and returns the grants that nobody uses any more. */
    synchronized List<Grant> giveBack(List<Claim> claims) {
        List<Grant> unused = new ArrayList<>(1);
        for (Claim claim : claims) {
            if (claim.end()) {
                unused.add(claim.grant);
            }
        }
        notifyAll();
        return unused;
    }

    private List<Claim> lendersOf(Want want, Scope around) {
        List<Claim> lenders = new ArrayList<>();
        for (LockName name : want.names()) {
            Scope scope = Scope.find(around, s -> {
                Claim claim = s.claimOn(name);
                return s.session == session && claim != null && claim.canLend();
            });
            if (scope != null) {
                lenders.add(scope.claimOn(name));
            }
        }
        return lenders;
    }

    private static void checkBorrowing(Want want, List<Claim> lenders, boolean areAllShared) {
        String lent = LockName.join(lenders.stream().map(lender -> lender.name).toList());
        if (want.terms().mode == Mode.EXCLUSIVE && lenders.stream().anyMatch(lender -> lender.mode == Mode.SHARED)) {
            throw new IllegalStateException(want.action() + ": an enclosing call holds " + lent
                    + " in shared mode, and a nested call cannot upgrade it: take it exclusively there");
        }
        // It would wait at the cluster while it keeps an exclusive lock, which invites a deadlock.
        if (!areAllShared && lenders.size() < want.names().size()) {
            throw new IllegalStateException(want.action() + ": an enclosing call holds only " + lent
                    + ", which a nested call cannot borrow together with further locks: take all of them there");
        }
    }

    private Grant acquire(Want want, long end, Scope around) throws InterruptedException {
        if (around == null) {
            return session.acquirer.acquire(want, end, "");
        }
        if (end > session.clock.now() && !want.isAny()) {
            want.names().forEach(name -> warnOfSelfWait(name, want.terms().mode, around));
        }
        return session.acquirer.acquire(want, end, Scope.heldLeases(around));
    }

    /** It is no error, because a task that the enclosing call does not wait for may rightly queue. */
    private void warnOfSelfWait(LockName name, Mode mode, Scope around) {
        Scope blocking = Scope.find(around, scope -> {
            Claim claim = scope.claimOn(name);
            return claim != null && (mode != Mode.PERMIT || claim.mode != Mode.PERMIT) && claim.grant.check();
        });
        if (blocking != null && blocking.isFirstWarning(name)) {
            session.threads.warn("lock " + name + ": an enclosing call holds it, so this call may wait for itself; "
                    + "see Options.reentrant");
        }
    }

    /** Returns null if the cluster refuses. */
    private HeldLock tryOwn(Want want, Scope around) throws InterruptedException {
        try {
            return hold(want, session.acquirer.acquire(want, session.clock.now(), ""), List.of(), around);
        } catch (LockHeldException e) {
            return null;
        }
    }

    /**
     * Returns null if a lender has stopped lending. The names without a lender are acquired first. A call that borrowed
     * first could keep a lender's grant for ever, while it waits behind a writer that needs that grant too.
     */
    private HeldLock borrow(Want want, List<Claim> lenders, long end, Scope around) throws InterruptedException {
        List<LockName> rest = new ArrayList<>(want.names());
        lenders.forEach(lender -> rest.remove(lender.name));
        Grant own = rest.isEmpty() ? null : acquire(want.withNames(rest), end, around);
        List<Claim> borrowed = List.of();
        try {
            borrowed = awaitTurn(want, lenders, end, around);
        } finally {
            if (borrowed.isEmpty() && own != null) {
                new Release(session, own).run();
            }
        }
        return borrowed.isEmpty() ? null : hold(want, own, borrowed, around);
    }

    /** Borrows all names together. It returns none if a lender has stopped lending. */
    private synchronized List<Claim> awaitTurn(Want want, List<Claim> lenders, long end, Scope around)
            throws InterruptedException {
        Object turn = new Object();
        lenders.forEach(lender -> lender.turns.add(turn));
        try {
            while (lenders.stream().allMatch(Claim::canLend)) {
                session.lifecycle.checkOpen();
                if (lenders.stream().allMatch(lender -> isDue(turn, lender, around))) {
                    return lenders.stream().map(lender -> lender.lend(want.terms().mode)).toList();
                }
                long leftMs = end - session.clock.now();
                if (leftMs <= 0) {
                    String problem = ": lent to another call inside the enclosing one";
                    throw new LockHeldException(want.action() + problem, List.of(), null);
                }
                wait(Math.min(leftMs, POLL_MS));
            }
            return List.of();
        } finally {
            lenders.forEach(lender -> lender.turns.remove(turn));
            notifyAll();
        }
    }

    /**
     * The first in a queue keeps a free name from later calls while it waits for its other names. The exception is a
     * call that holds a further lock inside the lender. The first may be waiting for that lock, so both would wait for
     * ever.
     */
    private static boolean isDue(Object turn, Claim lender, Scope innermost) {
        boolean mayPass = innermost.claimOn(lender.name) != lender;
        return lender.mode == Mode.SHARED || !lender.isLent() && (lender.turns.peek() == turn || mayPass);
    }

    /** Returns the lock for a grant, which may be null, and some borrowed claims. */
    private HeldLock hold(Want want, Grant own, List<Claim> borrowed, Scope around) {
        List<Claim> claims = new ArrayList<>(borrowed);
        if (own != null) {
            own.claimedNames = own.locks.size();
            own.locks.forEach(lock -> claims.add(new Claim(own, lock, want.terms().mode, null)));
            session.renewer.add(own);
        }
        claims.sort(Comparator.comparingInt(claim -> want.names().indexOf(claim.name)));
        return HeldLock.open(new Scope(session, claims, around), own, want.terms());
    }
}
