package lockd;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/**
 * The threads of one client. All are daemons, and start with it, because at a loss the process may have none left.
 *
 * <p>They are apart so that nothing can delay a renewal or the report of a loss. Beside those here, there are the
 * {@link Watchdog}, a {@link Lane} each for calls and renewals, and a {@link Router} for each address. The one for
 * events runs the application's listeners, and the one for the log its logger, which blocks when nobody reads the
 * output.
 */
final class Threads {
    /** Has no threads but ours. Those that run code of the application are outside, as that code may start more. */
    static final ThreadGroup GROUP = new ThreadGroup("lockd");

    private static final System.Logger LOGGER = System.getLogger("lockd");

    private final List<Loop> all = new CopyOnWriteArrayList<>();
    private final Worker logs = add(new Worker(this, GROUP.getParent(), "lockd-log"));

    final Courier events = add(new Courier(this, GROUP.getParent(), "lockd-events"));
    final Courier interrupts = add(new Courier(this, GROUP, "lockd-interrupts"));
    final Worker timers = add(new Worker(this, GROUP, "lockd-timers"));

    private volatile boolean isClosed;

    static Thread newDaemon(ThreadGroup group, String name, Runnable task) {
        Thread thread = new Thread(group, task, name, 0, false);
        thread.setDaemon(true);
        thread.setPriority(Thread.NORM_PRIORITY);
        return thread;
    }

    /** The JDK wraps that error if it occurs while a lambda is linked. */
    static boolean isOutOfMemory(Throwable error) {
        return error instanceof OutOfMemoryError || error instanceof InternalError && isOutOfMemory(error.getCause());
    }

    /** Adds a loop before {@link #start}. It is closed before those that were added earlier. */
    <T extends Loop> T add(T loop) {
        all.add(loop);
        return loop;
    }

    /** Adds a loop after {@link #start}. */
    void addAndStart(Loop loop) {
        all.add(loop);
        if (isClosed) { // close() may have missed it
            return;
        }
        loop.start();
    }

    /** Starts all threads, or none. */
    void start() {
        try {
            all.forEach(Loop::start);
        } catch (RuntimeException | Error e) {
            close();
            throw e;
        }
    }

    /** Runs a task, and logs its failure. It throws only for a lack of memory, after which a retry can succeed. */
    void runUnlessOutOfMemory(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error e) {
            if (isOutOfMemory(e)) {
                throw e;
            }
            logFailure(e);
        }
    }

    /** Never throws. */
    void logFailure(Throwable error) {
        try {
            logs.execute(() -> log(Level.ERROR, "a background task or a listener has failed", error));
        } catch (VirtualMachineError | LinkageError e) {
            // Even the report needs memory, and the caller must continue without it.
        }
    }

    void warn(String message) {
        if (Thread.currentThread().getThreadGroup() == GROUP || events.isCurrent()) {
            logs.execute(() -> log(Level.WARNING, message, null));
        } else {
            log(Level.WARNING, message, null);
        }
    }

    private static void log(Level level, String message, Throwable error) {
        try {
            LOGGER.log(level, "lockd: " + message, error);
        } catch (RuntimeException | Error e) { // such as a logger that cannot open a file
            System.err.println("lockd: " + message + (error == null ? "" : ": " + error) + "; cannot log that: " + e);
        }
    }

    void close() {
        isClosed = true;
        for (int i = all.size() - 1; i >= 0; i--) {
            all.get(i).close();
        }
    }
}
