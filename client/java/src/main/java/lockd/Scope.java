package lockd;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** What the calls inside a lock need to know of it: its claims, and whether it is open, has ended or was lost. */
final class Scope {
    final Session session;
    final List<Claim> claims;

    /** The thread that is expected to close the lock, or null. */
    volatile Thread user;

    private volatile boolean isOpen = true;
    /** Whether the release is over, which can still reveal a loss. */
    private volatile boolean isSettled;
    private volatile String lossAtEnd;
    /** Made at the first warning. */
    private Set<LockName> warnedNames;

    Scope(Session session, List<Claim> claims) {
        this.session = session;
        this.claims = claims;
    }

    boolean isOpen() {
        return isOpen;
    }

    /** Returns the message of the loss, or null. What happens to a grant after the lock was closed does not count. */
    String loss() {
        if (!isOpen) {
            return lossAtEnd;
        }
        for (Claim claim : claims) {
            if (!claim.grant.check()) {
                return claim.grant.loss();
            }
        }
        return null;
    }

    void end() {
        lossAtEnd = loss();
        isOpen = false;
    }

    /** Records the end of the release, with the loss that is known by then, or null. */
    void settle(String loss) {
        if (loss != null) {
            lossAtEnd = loss;
        }
        isSettled = true;
    }

    /** Returns whether no call can depend on it any more: it was released normally, and so have its grants been. */
    boolean isObsolete() {
        return isSettled && lossAtEnd == null && claims.stream().noneMatch(claim -> claim.isRoot() && claim.isLent());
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
