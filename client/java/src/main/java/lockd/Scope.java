package lockd;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** What the calls inside a lock need to know of it: its claims, and whether it is open, has ended or was lost. */
final class Scope {
    final Session session;
    final List<Claim> claims;
    /** Whether its call had {@link Options#inside}. */
    final boolean namesOuterLock;

    /** The thread that is expected to close the lock, or null. */
    volatile Thread user;

    private volatile boolean isOpen = true;
    /** Made at the first warning. */
    private Set<LockName> warnedNames;

    Scope(Session session, List<Claim> claims, boolean namesOuterLock) {
        this.session = session;
        this.claims = claims;
        this.namesOuterLock = namesOuterLock;
    }

    boolean isOpen() {
        return isOpen;
    }

    /** Returns the message of the loss, or null. A loss after the end counts, because it may have happened earlier. */
    String loss() {
        for (Claim claim : claims) {
            if (claim.grant.isInUse()) {
                claim.grant.check();
            }
            if (claim.grant.loss() != null) {
                return claim.grant.loss();
            }
        }
        return null;
    }

    void end() {
        isOpen = false;
    }

    /**
     * Returns whether no call can depend on it any more: it has ended, and its own grant was released normally. For a
     * borrowed grant, the scope that has acquired it is further out in the chain.
     */
    boolean isObsolete() {
        return !isOpen && claims.stream().allMatch(claim -> !claim.isRoot() || claim.grant.released.isDone())
                && loss() == null;
    }

    /** Returns the claim on a name, or null. */
    Claim claimOn(LockName name) {
        for (Claim claim : claims) {
            if (claim.name.equals(name)) {
                return claim;
            }
        }
        return null;
    }

    /** Returns whether this is the first warning that a call may wait for this scope's claim on a name. */
    synchronized boolean isFirstWarning(LockName name) {
        if (warnedNames == null) {
            warnedNames = new HashSet<>();
        }
        return warnedNames.add(name);
    }
}
