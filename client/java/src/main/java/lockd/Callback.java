package lockd;

/**
 * The time in which a thread runs a task under a lock, and may be interrupted at its loss. That interrupt must not
 * outlive the task, or it would hit whatever a pool gives the thread next.
 */
final class Callback {
    private static final ThreadLocal<Callback> INNERMOST = new ThreadLocal<>();

    private final Thread thread = Thread.currentThread();
    private final Callback enclosing = INNERMOST.get();

    private boolean isRunning = true;
    private boolean isStopped;
    private boolean ownsInterrupt;

    private Callback() {
    }

    static Callback begin() {
        Callback callback = new Callback();
        INNERMOST.set(callback);
        return callback;
    }

    /**
     * Does not block. Interrupting a thread closes the channel that it is using, and waits for that: for a file on a
     * hung disk, without end. So another thread does it, and no other lock's loss is reported late.
     */
    void interrupt() {
        if (thread == Thread.currentThread()) {
            deliver();
            return;
        }
        try {
            Threads.newDaemon("lockd-interrupt", this::deliver).start();
        } catch (OutOfMemoryError e) { // the process can have no more threads
            deliver();
        }
    }

    private synchronized void deliver() {
        if (isRunning) {
            isStopped = true;
            ownsInterrupt = !thread.isInterrupted(); // an interrupt from elsewhere is not ours to clear
            thread.interrupt();
        }
    }

    /** Must be called by the thread itself. */
    void end() {
        synchronized (this) {
            isRunning = false;
            if (ownsInterrupt) {
                Thread.interrupted();
            } else if (isStopped) { // the call ends with the loss, even if the task has thrown for the other interrupt
                thread.interrupt();
            }
        }
        if (enclosing == null) {
            INNERMOST.remove();
            return;
        }
        INNERMOST.set(enclosing);
        // A thread has one flag, which the task may have taken for this lock although it was also for an outer one.
        for (Callback outer = enclosing; outer != null; outer = outer.enclosing) {
            outer.interruptAgain();
        }
    }

    private synchronized void interruptAgain() {
        if (isStopped && !thread.isInterrupted()) {
            ownsInterrupt = true;
            thread.interrupt();
        }
    }
}
