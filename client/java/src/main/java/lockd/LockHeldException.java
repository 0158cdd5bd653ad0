package lockd;

import java.util.List;

/** Others had the lock throughout the wait, or came first. */
public final class LockHeldException extends LockdException {
    private static final long serialVersionUID = 1L;

    private final transient List<Holder> holders;
    private final transient Wire.Verdict verdict;

    /** Makes the exception, as for an application's tests. Its code is {@code lock_held}. */
    public LockHeldException(String message, List<Holder> holders) {
        this(message, List.copyOf(holders), null);
    }

    LockHeldException(String message, List<Holder> holders, Wire.Verdict verdict) {
        super("lock_held", message);
        this.holders = holders;
        this.verdict = verdict;
    }

    /** Returns up to 100 holders. There are none while a lock-delay keeps the lock closed, or others only wait. */
    public List<Holder> holders() {
        return holders == null ? List.of() : holders;
    }

    /** Returns the node's verdict on a refused job, or null. */
    Wire.Verdict verdict() {
        return verdict;
    }
}
