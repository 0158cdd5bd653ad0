package lockd;

/**
 * A scheduled job did not run, and no other run can be relied on either. The message says why: for example, the last
 * run has failed, or a freeze has the lock. A holder that is dead or cut off may still be working.
 */
public final class JobBlockedException extends LockdException {
    private static final long serialVersionUID = 1L;

    /** Makes the exception, as for an application's tests. Its code is {@code job_blocked}. */
    public JobBlockedException(String message) {
        super("job_blocked", message);
    }
}
