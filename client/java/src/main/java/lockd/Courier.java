package lockd;

/**
 * Tells the application of losses. Its errands exist before the loss and link to each other, so that it needs no memory
 * then. An errand that fails is repeated after the others.
 */
final class Courier extends Loop {
    /** An errand that takes this long is stuck. */
    static final long PATIENCE_MS = 10;

    private Errand first;
    private Errand last;
    private volatile Errand running;

    /** What {@link #relieveIfStuck} has found running, and since when. */
    private Errand observed;
    private long observedAt;

    /** Something to do once. */
    abstract static class Errand {
        private Errand next;
        private boolean wasPosted;

        abstract void run();
    }

    Courier(Threads threads, ThreadGroup group, String name) {
        super(threads, group, name);
    }

    /** Does nothing for an errand that was posted before. */
    synchronized void post(Errand errand) {
        if (!errand.wasPosted) {
            append(errand);
            errand.wasPosted = true;
        }
        wake();
    }

    synchronized boolean hasWaitingErrands() {
        return first != null;
    }

    /** Starts a thread for each errand that waits behind a stuck one. Only one thread may call it, and repeatedly. */
    void relieveIfStuck(long now) {
        Errand current = running;
        if (current != observed) {
            observed = current;
            observedAt = now;
        }
        if (current == null || now - observedAt < PATIENCE_MS) {
            return;
        }
        for (Errand errand = take(); errand != null; errand = take()) {
            try {
                runInNewThread(errand);
            } catch (RuntimeException | Error e) {
                append(errand);
                throw e;
            }
        }
    }

    @Override
    void step() {
        Errand errand = take();
        if (errand == null) {
            park(Clock.NEVER);
        } else {
            running = errand;
            try {
                runOrAppend(errand);
            } finally {
                running = null;
            }
        }
    }

    @Override
    void finish() {
        for (Errand errand = take(); errand != null; errand = take()) {
            errand.run();
        }
    }

    private void runInNewThread(Errand errand) {
        Threads.newDaemon(Threads.GROUP, "lockd-relief", () -> runOrAppend(errand)).start();
    }

    private void runOrAppend(Errand errand) {
        try {
            errand.run();
        } catch (RuntimeException | Error e) {
            append(errand);
            throw e;
        }
    }

    private synchronized void append(Errand errand) {
        if (last == null) {
            first = errand;
        } else {
            last.next = errand;
        }
        last = errand;
        if (!isCurrent()) {
            wake();
        }
    }

    private synchronized Errand take() {
        Errand errand = first;
        if (errand != null) {
            first = errand.next;
            last = first == null ? null : last;
            errand.next = null;
        }
        return errand;
    }
}
