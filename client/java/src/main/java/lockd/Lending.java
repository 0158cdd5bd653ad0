package lockd;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;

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
        try {
            return borrowOrAcquire(want);
        } finally {
            work.end();
        }
    }

    /** Decides again after each wait, because another thread may have closed the lenders meanwhile. */
    private HeldLock borrowOrAcquire(Want want) throws InterruptedException {
        Terms terms = want.terms();
        long end = session.clock.now() + terms.waitMs;
        boolean mayBorrow = terms.mode != Mode.PERMIT && !want.isAny() && terms.holdMs == 0 && !terms.supersedes
                && (terms.isReentrant || terms.mode == Mode.SHARED);
        HeldLock lock = null;
        // Without the option, a shared call borrows only if a queued writer would make it wait for itself.
        for (boolean mustTry = !terms.isReentrant; lock == null; mustTry = false) {
            Chain around = Chain.ofThread();
            List<Claim> lenders = mayBorrow ? findLenders(want, around) : List.of();
            boolean areAllShared = lenders.stream().allMatch(lender -> lender.mode == Mode.SHARED);
            if (lenders.isEmpty() || !terms.isReentrant && !areAllShared) {
                return hold(want, acquire(want, end, around), List.of(), around);
            }
            checkBorrowing(want, lenders, areAllShared);
            lock = mustTry ? tryOwn(want, around) : borrowUnlessLost(want, lenders, end, around);
        }
        return lock;
    }

    /** Inside a lost lock, a reentrant call fails. With a new grant, its stale work would pass the fence. */
    private synchronized List<Claim> findLenders(Want want, Chain around) {
        // All names see the same scopes, or one that another thread closes meanwhile could lend only some of them.
        List<Scope> scopes = Chain.openScopes(around);
        List<Claim> lenders = new ArrayList<>();
        for (LockName name : want.names()) {
            Scope nearest = scopes.stream().filter(scope -> isLender(scope, name, want)).findFirst().orElse(null);
            if (nearest == null) {
                continue;
            }
            if (want.terms().isReentrant && nearest.loss() != null) {
                throw new LockLostException(nearest.loss());
            }
            lenders.add(nearest.claimOn(name));
        }
        return lenders;
    }

    /** For a reentrant call, a lost lock counts too. */
    private boolean isLender(Scope scope, LockName name, Want want) {
        Claim claim = scope.claimOn(name);
        return scope.session == session && claim != null && claim.mode != Mode.PERMIT
                && (want.terms().isReentrant || claim.canLend());
    }

    /** Returns no claims if a lender has stopped lending. */
    private synchronized List<Claim> lend(Want want, List<Claim> lenders) {
        if (!lenders.stream().allMatch(Claim::canLend)) {
            return List.of();
        }
        if (lenders.stream().anyMatch(lender -> lender.mode == Mode.EXCLUSIVE && lender.isLent())) {
            throw new IllegalStateException(want.action() + ": a detached call or another thread has borrowed it; "
                    + PASS_THE_LOCK);
        }
        return lenders.stream().map(lender -> lender.lend(want.terms().mode)).toList();
    }

    /**
     * Ends claims, and returns the grants that nobody uses any more. It ends them before it needs memory, so that such
     * a grant expires even if it cannot be released.
     */
    synchronized List<Grant> giveBack(List<Claim> claims) {
        for (int i = 0; i < claims.size(); i++) {
            claims.get(i).end();
        }
        return claims.stream().map(claim -> claim.grant).filter(grant -> !grant.isInUse()).distinct().toList();
    }

    /** Is {@link #lock} for a call that never borrows. */
    HeldLock lockAtCluster(Want want) throws InterruptedException {
        Chain around = Chain.ofThread();
        Lifecycle.Work work = session.lifecycle.begin(() -> { });
        try {
            return hold(want, acquire(want, session.clock.now() + want.terms().waitMs, around), List.of(), around);
        } finally {
            work.end();
        }
    }

    private static void checkBorrowing(Want want, List<Claim> lenders, boolean areAllShared) {
        String lent = LockName.join(lenders.stream().map(lender -> lender.name).toList());
        boolean isAnyShared = lenders.stream().anyMatch(lender -> lender.mode == Mode.SHARED);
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

    /** Returns null if the cluster refuses. */
    private HeldLock tryOwn(Want want, Chain around) throws InterruptedException {
        try {
            return hold(want, session.acquirer.acquire(want, session.clock.now(), ""), List.of(), around);
        } catch (LockHeldException e) {
            return null;
        }
    }

    /** Is {@link #borrow}, but a lender's loss fails the call, however its wait for further names ends. */
    private HeldLock borrowUnlessLost(Want want, List<Claim> lenders, long end, Chain around)
            throws InterruptedException {
        try {
            HeldLock lock = borrow(want, lenders, end, around);
            if (lock == null) {
                failIfLost(lenders);
            }
            return lock;
        } catch (LockHeldException e) {
            failIfLost(lenders);
            throw e;
        } catch (InterruptedException e) { // the loss interrupts the lender's task, which must stay interrupted
            Thread.currentThread().interrupt();
            failIfLost(lenders);
            Thread.interrupted();
            throw e;
        }
    }

    private static void failIfLost(List<Claim> lenders) {
        for (Claim lender : lenders) {
            if (!lender.canLend() && lender.grant.loss() != null) {
                throw new LockLostException(lender.grant.loss());
            }
        }
    }

    /**
     * Returns null if a lender has stopped lending. The names without a lender are acquired first. A call that borrowed
     * first could keep a lender's grant for ever, while it waits behind a writer that needs that grant too.
     */
    private HeldLock borrow(Want want, List<Claim> lenders, long end, Chain around) throws InterruptedException {
        List<LockName> rest = new ArrayList<>(want.names());
        lenders.forEach(lender -> rest.remove(lender.name));
        Grant own = rest.isEmpty() ? null : acquire(want.withNames(rest), end, around);
        List<Claim> borrowed = List.of();
        try {
            borrowed = lend(want, lenders);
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
            giveBack(borrowed);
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
        return HeldLock.open(new Scope(session, claims), around, own, terms);
    }
}
