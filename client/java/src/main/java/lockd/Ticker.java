package lockd;

import java.util.Collection;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * Runs a task at short intervals while a collection is not empty. Unlike a timer for each lock, that costs a brief lock
 * nothing, and it notices a sleep of the machine, during which timers stand still.
 */
final class Ticker {
    static final long INTERVAL_MS = 50;

    private final Threads.Worker worker;
    private final Collection<?> watched;
    private final Runnable task;
    private final AtomicBoolean isScheduled = new AtomicBoolean();

    Ticker(Threads.Worker worker, Collection<?> watched, Runnable task) {
        this.worker = worker;
        this.watched = watched;
        this.task = task;
    }

    /** Must be called after each addition to the collection. */
    void wake() {
        if (!isScheduled.get() && isScheduled.compareAndSet(false, true)) {
            worker.after(INTERVAL_MS, this::tick);
        }
    }

    private void tick() {
        try {
            task.run();
        } finally {
            isScheduled.set(false);
            if (!watched.isEmpty()) {
                wake();
            }
        }
    }
}
