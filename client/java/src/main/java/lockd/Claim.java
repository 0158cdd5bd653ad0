package lockd;

/**
 * The right of one call to one name. It changes only under the lock of {@link Turns}.
 *
 * <p>The claims on one name of one grant form a tree. Its root belongs to the call that got the grant from the cluster,
 * and the children of a claim belong to the calls that have borrowed it. A shared claim has any number of children. An
 * exclusive claim has one at a time, and the others wait for their turn. A child stays in the tree until it has ended
 * and has no children itself, so calls that run in parallel exclude each other at any depth.
 */
final class Claim {
    final Grant grant;
    final Wire.Granted lock;
    final LockName name;
    /** Of the call, which for a borrower may be weaker than that of the grant. */
    final Mode mode;

    /** The calls that wait for it. Made for the first of them. */
    Turns.Queue queue;
    /** The innermost claim that its end has left in the tree, or null. */
    Claim staying;
    /** Whether its end has left the grant without a user. */
    boolean wasLastOfGrant;

    private final Claim parent;
    private final Claim root;
    private volatile int children;
    private volatile boolean hasEnded;
    private boolean hasEndedBeforeParent;

    Claim(Grant grant, Wire.Granted lock, Mode mode, Claim parent) {
        this.grant = grant;
        this.lock = lock;
        this.mode = mode;
        this.parent = parent;
        root = parent == null ? this : parent.root;
        name = lock.name();
    }

    boolean canLend() {
        return !hasEnded && grant.check();
    }

    boolean isRoot() {
        return parent == null;
    }

    boolean isLent() {
        return children > 0;
    }

    /** Returns whether it is another claim, or has borrowed from that at any depth. */
    boolean isWithin(Claim other) {
        Claim claim = this;
        while (claim != null && claim != other) {
            claim = claim.parent;
        }
        return claim != null;
    }

    /** Returns how many claims from this one up to the root have outlived their lenders, or 0 while the root lasts. */
    int generation() {
        int generation = 0;
        for (Claim claim = this; root.hasEnded && claim.parent != null; claim = claim.parent) {
            if (claim.parent.hasEnded && !claim.hasEndedBeforeParent) {
                generation++;
            }
        }
        return generation;
    }

    Claim lend(Mode borrowerMode) {
        children++;
        return new Claim(grant, lock, borrowerMode, this);
    }

    /** Ends the claim unless it has ended, and needs no memory. */
    void end() {
        if (hasEnded) {
            return;
        }
        hasEndedBeforeParent = parent != null && !parent.hasEnded;
        hasEnded = true;
        staying = this;
        while (staying != null && staying.hasEnded && staying.children == 0) {
            staying = staying.parent;
            if (staying != null) {
                staying.children--;
            }
        }
        wasLastOfGrant = staying == null && --grant.claimedNames == 0;
    }
}
