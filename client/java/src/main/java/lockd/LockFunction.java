package lockd;

/**
 * A {@link LockTask} with a result.
 *
 * @param <T> the result
 * @param <E> the checked exception of the work, if it has one
 */
@FunctionalInterface
public interface LockFunction<T, E extends Exception> {
    /** Does the work, which must be finished when this returns. */
    T apply(HeldLock lock) throws E, InterruptedException;
}
