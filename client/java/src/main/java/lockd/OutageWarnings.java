package lockd;

import java.util.function.Supplier;

/** Reports requests that keep failing. Otherwise a wrong address or CA would look like a lock that is never free. */
final class OutageWarnings {
    /** An election is over sooner. */
    private static final long DELAY_MS = 5000;
    private static final long INTERVAL_MS = 30_000;

    private final Clock clock;
    private final Threads threads;
    private long nextAt;

    OutageWarnings(Clock clock, Threads threads) {
        this.clock = clock;
        this.threads = threads;
    }

    /** Is called after each failure. A node has last served the call at servedAt, or it began then. */
    void noteFailure(long servedAt, Supplier<String> action, Attempts<?> attempts) {
        if (clock.now() - servedAt >= DELAY_MS) {
            warn(() -> attempts.notServed("still trying to " + action.get()).getMessage());
        }
    }

    /** Warns unless the client has done so lately, because an outage hits all its calls. */
    void warn(Supplier<String> message) {
        if (takeTurn()) {
            threads.warn(message.get());
        }
    }

    private synchronized boolean takeTurn() {
        long now = clock.now();
        if (now < nextAt) {
            return false;
        }
        nextAt = now + INTERVAL_MS;
        return true;
    }
}
