package lockd;

import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/**
 * A value from files that may be replaced. Only the first load throws. Later, a file that is missing or malformed is
 * probably being written, and the last value stays in use.
 */
final class Reloading<T> {
    private static final long INTERVAL_MS = 1000;

    private final Supplier<T> load;
    private final Clock clock;
    private final Threads threads;
    private final ReentrantLock loading = new ReentrantLock();

    private volatile T value;
    private volatile long loadedAt;
    private boolean isFailing;

    /** The supplier throws {@link IllegalArgumentException} for a bad file. */
    Reloading(Supplier<T> load, Clock clock, Threads threads) {
        this.load = load;
        this.clock = clock;
        this.threads = threads;
        value = load.get();
        loadedAt = clock.now();
    }

    T get() {
        return clock.now() - loadedAt >= INTERVAL_MS ? reload() : value;
    }

    /** Loads the value now, unless another thread is doing so: a slow disk must not stop all of them. */
    T reload() {
        if (!loading.tryLock()) {
            return value;
        }
        try {
            loadedAt = clock.now();
            value = load.get();
            isFailing = false;
        } catch (IllegalArgumentException e) {
            if (!isFailing) {
                threads.warn(e.getMessage() + "; the previous content stays in use");
            }
            isFailing = true;
        } finally {
            loading.unlock();
        }
        return value;
    }
}
