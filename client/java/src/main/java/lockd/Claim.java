package lockd;

/**
 * The right of one call to one name. It changes only under the monitor of {@link Lending}. Its parent is the claim from
 * which the call has borrowed the name, or null if it got the grant from the cluster.
 */
final class Claim {
    final Grant grant;
    final Wire.Granted lock;
    final LockName name;
    /** Of the call, which for a borrower may be weaker than that of the grant. */
    final Mode mode;

    private Claim parent;
    private volatile int children;
    private volatile boolean hasEnded;

    Claim(Grant grant, Wire.Granted lock, Mode mode, Claim parent) {
        this.grant = grant;
        this.lock = lock;
        this.mode = mode;
        this.parent = parent;
        name = lock.name();
    }

    boolean canLend() {
        return !hasEnded && grant.check();
    }

    boolean isLent() {
        return children > 0;
    }

    Claim lend(Mode borrowerMode) {
        Claim claim = new Claim(grant, lock, borrowerMode, this);
        children++;
        grant.claimedNames++;
        return claim;
    }

    /** Ends the claim unless it has ended, and needs no memory. */
    void end() {
        if (!hasEnded) {
            hasEnded = true;
            grant.claimedNames--;
            if (parent != null) {
                parent.children--;
                parent = null; // or locks that are taken hand over hand would form an endless chain
            }
        }
    }
}
