package lockd;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** What the calls inside a lock need to know of it: its claims, and whether it is open or was lost. */
final class Scope {
    final Session session;
    final List<Claim> claims;

    /** The thread that is expected to close the lock, or null. */
    volatile Thread user;

    private volatile boolean isOpen = true;
    /** Made at the first warning. */
    private Set<LockName> warnedNames;

    Scope(Session session, List<Claim> claims) {
        this.session = session;
        this.claims = claims;
    }

    boolean isOpen() {
        return isOpen;
    }

    /** Returns the message of the loss, or null. */
    String loss() {
        return claims.stream().map(claim -> claim.grant).filter(grant -> !grant.check()).findFirst().map(Grant::loss)
                .orElse(null);
    }

    void end() {
        isOpen = false;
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
