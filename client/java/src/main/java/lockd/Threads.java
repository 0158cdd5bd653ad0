package lockd;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The threads of one client, beside those of its {@link Connections}. All are daemons.
 *
 * <p>They are apart so that nothing can delay the report of a loss. The one for deadlines does no I/O. The one for
 * timers sends requests and reads credentials. Only the one for events runs code of the application: its listeners
 * and its logger.
 */
final class Threads {
    /** Has the threads of all clients, and no others. */
    static final ThreadGroup GROUP = new ThreadGroup("lockd");

    private static final System.Logger LOGGER = System.getLogger("lockd");
    private static final long EXIT_TIMEOUT_MS = 1000;

    final Worker timers = new Worker("lockd-timers");
    final Worker deadlines = new Worker("lockd-deadlines");
    final Worker events = new Worker("lockd-events");

    /** One thread, which starts with its first task. Tasks that arrive after its end are dropped. */
    final class Worker implements Executor {
        private final ScheduledThreadPoolExecutor executor;

        Worker(String name) {
            executor = new ScheduledThreadPoolExecutor(
                    1, task -> newDaemon(name, task), new ThreadPoolExecutor.DiscardPolicy());
            executor.setRemoveOnCancelPolicy(true);
            executor.setExecuteExistingDelayedTasksAfterShutdownPolicy(false);
        }

        @Override
        public void execute(Runnable task) {
            after(0, task);
        }

        Future<?> after(long delayMs, Runnable task) {
            return executor.schedule(() -> runAndLog(task), delayMs, TimeUnit.MILLISECONDS);
        }

        /** Lets the tasks finish that are due, and waits briefly for the thread to exit. */
        void close() {
            executor.shutdown();
            if (Thread.currentThread().getThreadGroup() != GROUP) { // a listener may close the client
                Waits.uninterruptibly(EXIT_TIMEOUT_MS, ms -> executor.awaitTermination(ms, TimeUnit.MILLISECONDS));
            }
        }
    }

    static Thread newDaemon(String name, Runnable task) {
        Thread thread = new Thread(GROUP, task, name, 0, false);
        thread.setDaemon(true);
        thread.setPriority(Thread.NORM_PRIORITY);
        return thread;
    }

    /** An executor would keep the exception to itself. */
    private void runAndLog(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error e) {
            log(() -> LOGGER.log(Level.ERROR, "lockd: a background task or a listener has failed", e));
        }
    }

    void warn(String message) {
        log(() -> LOGGER.log(Level.WARNING, "lockd: " + message));
    }

    private void log(Runnable logging) {
        if (Thread.currentThread().getThreadGroup() == GROUP) {
            events.executor.execute(logging);
        } else {
            logging.run();
        }
    }

    void close() {
        List.of(timers, deadlines, events).forEach(Worker::close);
    }
}
