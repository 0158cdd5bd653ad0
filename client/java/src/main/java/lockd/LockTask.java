package lockd;

/**
 * Work under a lock. Its thread is interrupted if the lock is lost.
 *
 * @param <E> the checked exception of the work, if it has one
 */
@FunctionalInterface
public interface LockTask<E extends Exception> {
    /** Does the work, which must be finished when this returns. */
    void run(HeldLock lock) throws E, InterruptedException;
}
