package lockd;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/**
 * Fails one reentrant call if a lock around it is lost. With a new grant, work that began under the lost one would pass
 * the fence.
 *
 * <p>The grant decides, and not the way in which the lock was closed. A lock can be closed normally while its grant is
 * still lent, or while its release is on its way, and the grant may then turn out to be lost.
 */
final class LossGuard {
    private final Session session;
    /** It forgets none, because a lock at which the call has waited counts even after it was closed. */
    private final Set<Lender> enclosing = new LinkedHashSet<>();

    LossGuard(Session session) {
        this.session = session;
    }

    void watch(List<Lender> lenders) {
        enclosing.addAll(lenders);
    }

    void check() {
        for (Lender lender : enclosing) {
            String loss = lender.scope().loss();
            if (loss != null) {
                throw new LockLostException(loss);
            }
        }
    }

    /** Is {@link #check} once the call has its lock. It first settles the older grants for the names of a new one. */
    void confirm(HeldLock lock) throws InterruptedException {
        for (Lender lender : enclosing) {
            if (lock.own != null && lock.own.want.names().contains(lender.claim().name)) {
                settle(lender.claim().grant, lock.own);
            }
        }
        check();
    }

    private void settle(Grant old, Grant own) throws InterruptedException {
        if (!old.isInUse()) {
            session.lifecycle.await(old.released, old.deadline() - session.clock.now()); // later, it reveals no loss
        } else if (!old.isShared() || !own.isShared()) {
            old.lose("another call has been granted it", false);
        }
    }
}
