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
 * <p>They are apart so that nothing can delay a renewal or the report of a loss. The one for deadlines does no I/O.
 * Those for renewals and timers send requests and read credentials. Only two run code of the application: the one for
 * events its listeners, and the one for the log its logger, which blocks when nobody reads the output.
 */
final class Threads {
    /** Has no threads but ours. Those that run code of the application are outside, as that code may start more. */
    static final ThreadGroup GROUP = new ThreadGroup("lockd");

    private static final System.Logger LOGGER = System.getLogger("lockd");
    private static final long EXIT_TIMEOUT_MS = 1000;

    final Worker timers = new Worker(GROUP, "lockd-timers");
    final Worker renewals = new Worker(GROUP, "lockd-renewals");
    final Worker deadlines = new Worker(GROUP, "lockd-deadlines");
    final Worker events = new Worker(GROUP.getParent(), "lockd-events");

    private final Worker logs = new Worker(GROUP.getParent(), "lockd-log");

    /** One thread, which starts with its first task. Tasks that arrive after its end are dropped. */
    final class Worker implements Executor {
        private final ScheduledThreadPoolExecutor executor;
        private volatile Thread thread;

        Worker(ThreadGroup group, String name) {
            executor = new ScheduledThreadPoolExecutor(1, task -> {
                thread = newDaemon(group, name, task);
                return thread;
            }, new ThreadPoolExecutor.DiscardPolicy());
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

        boolean isCurrent() {
            return thread == Thread.currentThread();
        }

        /** Lets the tasks finish that are due, and waits briefly for the thread to exit. */
        void close() {
            executor.shutdown();
            if (!isCurrent()) {
                Waits.uninterruptibly(EXIT_TIMEOUT_MS, ms -> executor.awaitTermination(ms, TimeUnit.MILLISECONDS));
            }
        }
    }

    static Thread newDaemon(String name, Runnable task) {
        return newDaemon(GROUP, name, task);
    }

    private static Thread newDaemon(ThreadGroup group, String name, Runnable task) {
        Thread thread = new Thread(group, task, name, 0, false);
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
        if (Thread.currentThread().getThreadGroup() == GROUP || events.isCurrent()) {
            logs.executor.execute(logging);
        } else {
            logging.run();
        }
    }

    void close() {
        List.of(timers, renewals, deadlines, events, logs).forEach(Worker::close);
    }
}
