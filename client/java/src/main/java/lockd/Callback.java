package lockd;

import java.util.concurrent.locks.LockSupport;

/**
 * The time in which a thread runs a task under a lock, and may be interrupted at its loss. That interrupt must not
 * outlive the task, or it would hit whatever a pool gives the thread next.
 */
final class Callback extends Courier.Errand {
    private static final ThreadLocal<Callback> INNERMOST = new ThreadLocal<>();
    private static final long POLL_NANOS = 1_000_000;
    /** For how long after the loss its listeners wait for an interrupt that hangs. They may be able to free it. */
    private static final long MAX_DELAY_NANOS = 50_000_000;

    private final Thread thread = Thread.currentThread();
    private final Callback enclosing = INNERMOST.get();

    private boolean isRunning = true;
    private boolean isStopped;
    private boolean ownsInterrupt;
    private volatile boolean isInterruptPending;
    private volatile long postedAtNanos;

    private Callback() {
    }

    static Callback begin() {
        Callback callback = new Callback();
        INNERMOST.set(callback);
        return callback;
    }

    /**
     * Does not block. Interrupting a thread closes the channel that it is using, and waits for that: for a file on a
     * hung disk, without end. So a courier does it, and no other lock's loss is reported late.
     */
    void interrupt(Courier courier) {
        postedAtNanos = System.nanoTime();
        isInterruptPending = true;
        if (thread != Thread.currentThread()) {
            courier.post(this);
        }
        interruptNowIfCurrent();
    }

    /** A task that has seen its loss must not get the interrupt only later, in the middle of its cleanup. */
    void interruptNowIfCurrent() {
        if (isInterruptPending && thread == Thread.currentThread()) {
            run();
        }
    }

    void awaitInterrupt() {
        while (isInterruptPending && System.nanoTime() - postedAtNanos < MAX_DELAY_NANOS) {
            LockSupport.parkNanos(POLL_NANOS);
        }
    }

    @Override
    synchronized void run() {
        if (isRunning && isInterruptPending) {
            ownsInterrupt |= !thread.isInterrupted(); // an interrupt from elsewhere is not ours to clear
            isStopped = true;
            thread.interrupt();
        }
        isInterruptPending = false;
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
