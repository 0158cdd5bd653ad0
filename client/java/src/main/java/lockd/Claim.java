package lockd;

/**
 * The right of one call to one name. It changes only under the monitor of {@link Lending}.
 *
 * <p>The claims on one name of one grant form a tree. Its root belongs to the call that got the grant from the cluster,
 * and the children of a claim belong to the calls that have borrowed it. An exclusive claim has one child at a time. A
 * child stays in the tree until it has ended and has no children itself, so a detached borrower keeps others out even
 * after its own lender has ended.
 */
final class Claim {
    final Grant grant;
    final Wire.Granted lock;
    final LockName name;
    /** Of the call, which for a borrower may be weaker than that of the grant. */
    final Mode mode;

    private final Claim parent;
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
        if (hasEnded) {
            return;
        }
        hasEnded = true;
        grant.claimedNames--;
        for (Claim claim = this; claim.hasEnded && !claim.isLent() && claim.parent != null; claim = claim.parent) {
            claim.parent.children--;
        }
    }
}
