package lockd;

import java.util.ArrayDeque;
import java.util.Deque;

/**
 * The right of one call to one name. Its mutable fields are guarded by {@link Lending}.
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
    /** The calls that wait to borrow it, the oldest first. */
    final Deque<Object> turns = new ArrayDeque<>(0);

    private final Claim parent;
    private int children;
    private volatile boolean hasEnded;

    Claim(Grant grant, Wire.Granted lock, Mode mode, Claim parent) {
        this.grant = grant;
        this.lock = lock;
        this.mode = mode;
        this.parent = parent;
        name = lock.name();
    }

    boolean canLend() {
        return mode != Mode.PERMIT && !hasEnded && grant.isLending && grant.check();
    }

    boolean isLent() {
        return children > 0;
    }

    Claim lend(Mode borrowerMode) {
        children++;
        return new Claim(grant, lock, borrowerMode, this);
    }

    /** Ends the claim, and returns whether that has ended the last use of the grant. */
    boolean end() {
        hasEnded = true;
        if (parent == null) {
            grant.isLending = false;
        }
        for (Claim claim = this; claim.hasEnded && claim.children == 0; claim = claim.parent) {
            if (claim.parent == null) {
                return --grant.claimedNames == 0;
            }
            claim.parent.children--;
        }
        return false;
    }
}
