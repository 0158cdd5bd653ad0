package lockd;

import java.time.Duration;
import java.util.List;

/**
 * A lock at one moment. It may already be outdated, so only a fencing token protects data from a former holder.
 *
 * @param name such as {@code jobs/nightly}
 * @param holders up to 10,000, in the order of their tokens
 * @param isComplete false if the lock has more holders than these
 * @param queueLength how many requests are waiting
 * @param closedFor for how long a lock-delay still keeps the lock closed; zero if there is none
 * @param index grows with each change of the lock
 */
public record LockState(
        String name, List<Holder> holders, boolean isComplete, int queueLength, Duration closedFor, long index) {

    /** Copies the holders. */
    public LockState {
        holders = List.copyOf(holders);
    }

    /** Returns whether the lock has a holder. */
    public boolean isHeld() {
        return !holders.isEmpty();
    }
}
