package lockd;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** Gets a call its locks, from the calls that enclose it or from the cluster. */
final class Lending {
    private static final String PASS_THE_LOCK = "pass the lock to your helpers instead of acquiring it again";

    private final Session session;

    Lending(Session session) {
        this.session = session;
    }

    /** Closing waits for the whole call, or it could miss a grant that has no HeldLock yet. */
    HeldLock lock(Want want) throws InterruptedException {
        Lifecycle.Work work = session.lifecycle.begin(() -> { });
        LossGuard guard = new LossGuard(session);
        try {
            return confirmed(borrowOrAcquire(want, guard), guard);
        } catch (LockHeldException e) {
            guard.check(); // a loss during the wait fails the call, however the wait ends
            throw e;
        } catch (InterruptedException e) { // the loss interrupts a call that waits in the lender's task
            Thread.currentThread().interrupt();
            guard.check();
            Thread.interrupted();
            throw e;
        } finally {
            work.end();
        }
    }

    private static HeldLock confirmed(HeldLock lock, LossGuard guard) throws InterruptedException {
        try {
            guard.confirm(lock);
            return lock;
        } catch (InterruptedException | RuntimeException | Error e) {
            lock.abandon();
            throw e;
        }
    }

    /** Decides again after each wait, because the lenders may have ended meanwhile. */
    private HeldLock borrowOrAcquire(Want want, LossGuard guard) throws InterruptedException {
        Terms terms = want.terms();
        long end = session.clock.now() + terms.waitMs;
        boolean mayBorrow = terms.mode != Mode.PERMIT && !want.isAny() && terms.holdMs == 0 && !terms.supersedes
                && (terms.isReentrant || terms.mode == Mode.SHARED);
        Set<Lender> pausedFor = new HashSet<>();
        boolean hasTried = false;
        HeldLock lock = null;
        while (lock == null) {
            Chain around = Chain.around(terms);
            List<Lender> lenders = mayBorrow ? Lender.of(session, want, around) : List.of();
            if (mayBorrow && terms.isReentrant) {
                guard.watch(lenders);
                guard.watch(Lender.enclosing(session, want));
                guard.check();
            }
            boolean areAllShared = lenders.stream().allMatch(lender -> lender.claim().mode == Mode.SHARED);
            if (lenders.isEmpty() || !terms.isReentrant && !areAllShared) {
                return hold(want, acquire(want, end, around), List.of(), around);
            }
            checkBorrowing(want, lenders, areAllShared);
            if (!hasTried && prefersOwnGrant(terms, lenders)) {
                hasTried = true;
                lock = tryOwn(want, around);
            } else if (pause(want, lenders, end, pausedFor)) {
                lock = borrow(want, lenders, end, around);
            }
        }
        return lock;
    }

    /**
     * Returns whether a shared call borrows only if a queued writer would make it wait for itself. For a reentrant one,
     * that spares it a pause while no writer waits.
     */
    private boolean prefersOwnGrant(Terms terms, List<Lender> lenders) {
        return !terms.isReentrant || lenders.stream().allMatch(lender -> lender.claim().grant.isShared())
                && lenders.stream().anyMatch(lender -> session.turns.pauseMs(lender) > 0);
    }

    /** Is {@link #lock} for a call that never borrows. */
    HeldLock lockAtCluster(Want want) throws InterruptedException {
        Chain around = Chain.around(want.terms());
        Lifecycle.Work work = session.lifecycle.begin(() -> { });
        try {
            return hold(want, acquire(want, session.clock.now() + want.terms().waitMs, around), List.of(), around);
        } finally {
            work.end();
        }
    }

    private static void checkBorrowing(Want want, List<Lender> lenders, boolean areAllShared) {
        String lent = LockName.join(lenders.stream().map(lender -> lender.claim().name).toList());
        boolean isAnyShared = lenders.stream().anyMatch(lender -> lender.claim().mode == Mode.SHARED);
        if (want.terms().mode == Mode.EXCLUSIVE && isAnyShared) {
            throw new IllegalStateException(want.action() + ": an enclosing call holds " + lent
                    + " in shared mode, and a nested call cannot upgrade it: take it exclusively there");
        }
        // It would wait at the cluster while it keeps an exclusive lock, which invites a deadlock.
        if (!areAllShared && lenders.size() < want.names().size()) {
            throw new IllegalStateException(want.action() + ": an enclosing call holds only " + lent
                    + ", which a nested call cannot borrow together with further locks: take all of them there");
        }
    }

    private Grant acquire(Want want, long end, Chain around) throws InterruptedException {
        if (around == null) {
            return session.acquirer.acquire(want, end, "");
        }
        if (end > session.clock.now() && !want.isAny()) {
            want.names().forEach(name -> warnOfSelfWait(name, want.terms().mode, around));
        }
        return session.acquirer.acquire(want, end, Chain.heldLeases(around));
    }

    /** It is no error, because a task that the enclosing call does not wait for may rightly queue. */
    private void warnOfSelfWait(LockName name, Mode mode, Chain around) {
        Scope blocking = Chain.findOpen(around, scope -> {
            Claim claim = scope.claimOn(name);
            return claim != null && (mode != Mode.PERMIT || claim.mode != Mode.PERMIT) && claim.grant.check();
        });
        if (blocking != null && blocking.isFirstWarning(name)) {
            session.threads.warn("lock " + name + ": an enclosing call holds it, so this call may wait for itself; "
                    + PASS_THE_LOCK);
        }
    }

    /** Only a call that is {@link Chain#isOnlyInsideNamed} can wait for a turn that its own thread has. */
    private void warnOfOwnTurn(Lender lender) {
        Claim claim = lender.claim();
        Scope user = claim.mode == Mode.EXCLUSIVE ? lender.userInThread() : null;
        if (user != null && user != lender.scope() && user.isFirstWarning(claim.name)) {
            session.threads.warn("lock " + claim.name + ": this thread has already borrowed it, so this call may wait "
                    + "for itself; " + PASS_THE_LOCK);
        }
    }

    /** Returns null if the cluster refuses. */
    private HeldLock tryOwn(Want want, Chain around) throws InterruptedException {
        try {
            return hold(want, session.acquirer.acquire(want, session.clock.now(), ""), List.of(), around);
        } catch (LockHeldException e) {
            return null;
        }
    }

    /** Gives lenders time to end, once each, if {@link Turns#pauseMs} says so. Returns whether they still lend. */
    private boolean pause(Want want, List<Lender> lenders, long end, Set<Lender> pausedFor)
            throws InterruptedException {
        long longestMs = 0;
        for (Lender lender : lenders) {
            long pauseMs = session.turns.pauseMs(lender);
            if (pauseMs > 0 && pausedFor.add(lender)) {
                longestMs = Math.max(longestMs, pauseMs);
            }
        }
        if (longestMs == 0) {
            return true;
        }
        long pauseEnd = session.clock.now() + longestMs;
        boolean doAllLend = session.turns.pause(want.terms(), lenders, Math.min(pauseEnd, end));
        if (doAllLend && end < pauseEnd) {
            String problem = ": held by an enclosing call that has outlived its own lender, and lends after a pause";
            throw new LockHeldException(want.action() + problem, List.of(), null);
        }
        return doAllLend;
    }

    /**
     * Returns null if a lender has stopped lending. The names without a lender are acquired first. A call that borrowed
     * first could keep a lender's grant for ever, while it waits behind a writer that needs that grant too.
     */
    private HeldLock borrow(Want want, List<Lender> lenders, long end, Chain around) throws InterruptedException {
        List<LockName> rest = new ArrayList<>(want.names());
        lenders.forEach(lender -> rest.remove(lender.claim().name));
        Grant own = rest.isEmpty() ? null : acquire(want.withNames(rest), end, around);
        if (want.terms().waitMs > 0) {
            lenders.forEach(this::warnOfOwnTurn);
        }
        List<Claim> borrowed = List.of();
        try {
            borrowed = session.turns.borrow(want, lenders, Chain.findOpen(around, scope -> true), end);
        } finally {
            if (borrowed.isEmpty() && own != null) {
                new Release(session, own).run();
            }
        }
        return borrowed.isEmpty() ? null : hold(want, own, borrowed, around);
    }

    /** Returns the lock for a grant, which may be null, and some borrowed claims. */
    private HeldLock hold(Want want, Grant own, List<Claim> borrowed, Chain around) {
        try {
            return open(want, own, borrowed, around);
        } catch (VirtualMachineError e) { // the grants must not be renewed for a call that has failed
            if (own != null) {
                own.claimedNames = 0;
            }
            session.turns.giveBack(borrowed);
            throw e;
        }
    }

    private HeldLock open(Want want, Grant own, List<Claim> borrowed, Chain around) {
        Terms terms = want.terms();
        List<Claim> claims = new ArrayList<>(borrowed);
        if (own != null) {
            own.claimedNames = own.locks.size();
            own.locks.forEach(lock -> claims.add(new Claim(own, lock, terms.mode, null)));
            session.renewer.add(own);
        }
        claims.sort(Comparator.comparingInt(claim -> want.names().indexOf(claim.name)));
        return HeldLock.open(new Scope(session, claims, terms.inside != null), around, own, terms);
    }
}
