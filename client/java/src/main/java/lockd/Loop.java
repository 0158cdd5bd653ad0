package lockd;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * A platform thread that repeats one step until it is closed. No error ends it, and the repetition needs no memory. A
 * step that has failed must leave its work to the next one.
 */
abstract class Loop {
    /** How often deadlines are checked. Unlike timers, that costs a brief lock nothing, and notices a sleep. */
    static final long TICK_MS = 50;

    private static final long EXIT_TIMEOUT_MS = 1000;

    final Threads threads;

    private final Thread thread;
    private volatile boolean isClosed;

    Loop(Threads threads, ThreadGroup group, String name) {
        this.threads = threads;
        thread = Threads.newDaemon(group, name, this::run);
    }

    /** Does some work, or blocks until {@link #wake}. */
    abstract void step();

    /** Runs in the thread after its last step. */
    void finish() {
    }

    void start() {
        thread.start();
    }

    void wake() {
        LockSupport.unpark(thread);
    }

    /** Lets the thread exit after its current step. */
    final void stop() {
        isClosed = true;
        wake();
    }

    /** Stops the thread, and waits briefly for it to exit. */
    void close() {
        stop();
        if (!isCurrent()) {
            Waits.uninterruptibly(EXIT_TIMEOUT_MS, ms -> {
                thread.join(Math.max(ms, 1));
                return true;
            });
        }
    }

    final boolean isClosed() {
        return isClosed;
    }

    final boolean isCurrent() {
        return thread == Thread.currentThread();
    }

    /** Blocks until {@link #wake}, or for at most a time. It may return early. */
    final void park(long millis) {
        if (!isClosed) {
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(millis));
        }
    }

    private void run() {
        boolean isFailing = false;
        while (!isClosed) {
            try {
                Thread.interrupted(); // or the step could not block
                if (isFailing) {
                    park(TICK_MS);
                }
                step();
                isFailing = false;
            } catch (RuntimeException | Error e) {
                if (!isFailing) {
                    threads.logFailure(e);
                }
                isFailing = true;
            }
        }
        finish();
    }
}
