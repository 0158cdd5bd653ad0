package lockd;

/**
 * The work under a lock must stop, because others may get it. The lock was not renewed in time, an operator has taken
 * it away, or the client is closing. A call also ends with this if an operator has ended its wait.
 */
public final class LockLostException extends LockdException {
    private static final long serialVersionUID = 1L;

    /** Makes the exception, as for an application's tests. Its code is {@code lock_lost}. */
    public LockLostException(String message) {
        super("lock_lost", message);
    }
}
