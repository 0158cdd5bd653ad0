package lockd;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * Sends a request until a node has served it, or the time is over. It needs no thread of its own. While one node is
 * silent, a second one gets the request too.
 */
final class Retry<T> {
    private static final int MAX_OPEN = 2;

    /** Has null if no node has served the request in time. It never fails. */
    final CompletableFuture<Response<T>> result = new CompletableFuture<>();

    private final Session session;
    private final Supplier<String> action;
    private final Supplier<Request<T>> requests;
    private final Attempts<T> attempts;
    private final long maxHedgeDelayMs;

    private volatile long endsAt;
    private volatile long servedAt;
    private boolean warnsOfOutage;
    private Worker.Timer timer;

    /**
     * Makes a retry that has not started.
     *
     * @param action for messages, such as "release jobs/nightly"
     * @param requests is called for each attempt
     * @param maxHedgeDelayMs the caller's own limit, or {@link Clock#NEVER}
     */
    Retry(Session session, Supplier<String> action, Supplier<Request<T>> requests, long endsAt, long maxHedgeDelayMs) {
        this.session = session;
        this.action = action;
        this.requests = requests;
        this.endsAt = endsAt;
        attempts = new Attempts<>(session.transport);
        servedAt = session.clock.now();
        // A slow pace must leave time for a second node.
        this.maxHedgeDelayMs = Math.min(maxHedgeDelayMs, Math.max((endsAt - servedAt) / 2, Attempts.HEDGE_DELAY_MS));
    }

    static <T> Retry<T> start(Session session, Supplier<String> action, Request<T> request, long endsAt) {
        return new Retry<>(session, action, () -> request, endsAt, Clock.NEVER)
                .warnOfOutageIf(endsAt >= Clock.NEVER).start();
    }

    /** Is called before the start, for a request whose caller would otherwise wait for long without a word. */
    Retry<T> warnOfOutageIf(boolean isLong) {
        warnsOfOutage = isLong;
        return this;
    }

    Retry<T> start() {
        result.whenComplete((response, error) -> stop());
        step();
        return this;
    }

    /** Moves the end to an earlier time. */
    void endBy(long time) {
        endsAt = Math.min(endsAt, time);
        stepAfter(0);
    }

    /**
     * Blocks until there is a result, and returns the body of a success. An interrupt, or closing the client, ends the
     * attempts.
     */
    T await() throws InterruptedException {
        try {
            session.lifecycle.await(result, endsAt - session.clock.now() + Attempts.TIMEOUT_MS);
        } finally {
            result.complete(null);
        }
        LockdException error = error();
        if (error != null) {
            throw error;
        }
        return result.join().body();
    }

    /** Returns why a completed request has not succeeded, or null. */
    LockdException error() {
        Response<T> response = result.join();
        if (response == null) {
            return attempts.notServed(action.get());
        }
        return response.failure() == null ? null : response.failure().toException(action.get(), response.node());
    }

    private void step() {
        // A lack of memory may have kept an attempt from reporting its end.
        attempts.open().stream().filter(attempt -> attempt.exchange().isDone() && !attempt.exchange().isCancelled())
                .forEach(this::handle);
        if (session.clock.now() >= endsAt || session.transport.isClosed()) {
            result.complete(null);
        }
        if (result.isDone()) {
            return;
        }
        Request<T> request = requests.get();
        int open = attempts.open().size();
        long hedgeDelayMs = Math.min(attempts.hedgeDelayMs(request), maxHedgeDelayMs);
        // The timer comes first, because an immediate failure replaces it with its pause.
        stepAfter(request.waitMs() + hedgeDelayMs + (open == 0 ? 0 : attempts.timeoutMs(request)));
        if (open < MAX_OPEN) {
            attempts.send(request, this::handle);
        }
        if (result.isDone()) { // it may have completed before this attempt was listed
            attempts.cancel();
        }
    }

    private void handle(Attempts.Attempt<T> attempt) {
        Response<T> response = attempts.noteEnd(attempt);
        if (response.isServed()) {
            attempts.avoidSlowerThan(response);
            result.complete(response);
            return;
        }
        if (session.clock.now() - attempt.sentAt() > Attempts.TIMEOUT_MS
                && response.failure().kind() != Failure.Kind.SILENT) {
            servedAt = session.clock.now(); // a proxy has ended a request that was waiting at a node
        }
        if (warnsOfOutage) {
            session.outages.noteFailure(servedAt, action, attempts);
        }
        stepAfter(attempts.pauseMs(response.failure()));
    }

    private synchronized void stepAfter(long delayMs) {
        Worker.Timer previous = timer;
        if (!result.isDone()) {
            timer = session.threads.timers.after(Math.min(delayMs, endsAt - session.clock.now()), this::step);
        }
        if (previous != null) {
            session.threads.timers.cancel(previous);
        }
    }

    private void stop() {
        stepAfter(Clock.NEVER);
        attempts.cancel();
    }
}
