package lockd;

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** The work of a client that closing it stops and waits for. */
final class Lifecycle {
    private static final long POLL_MS = 5;

    private final Set<Work> running = ConcurrentHashMap.newKeySet();
    private volatile boolean isClosing;

    /** A piece of work, which closing waits for until {@link #end}. */
    final class Work {
        private final Runnable stop;

        private Work(Runnable stop) {
            this.stop = stop;
        }

        void end() {
            running.remove(this);
        }
    }

    /** Registers work. When the client closes, or if it has, stop is called at least once. It must not block. */
    Work begin(Runnable stop) {
        Work work = new Work(stop);
        running.add(work);
        if (isClosing) {
            stop.run();
        }
        return work;
    }

    /** Lets closing wait for a future. */
    void track(CompletableFuture<?> future) {
        Work work = begin(() -> { });
        future.whenComplete((value, error) -> work.end());
    }

    /** Waits for a future for at most a time. It throws {@link ClientClosedException} if the client closes first. */
    void await(CompletableFuture<?> future, long millis) throws InterruptedException {
        CompletableFuture<Void> woken = new CompletableFuture<>();
        future.whenComplete((value, error) -> woken.complete(null));
        Work work = begin(() -> woken.complete(null));
        try {
            Waits.await(woken, millis);
        } finally {
            work.end();
        }
        if (!future.isDone()) {
            checkOpen();
        }
    }

    void sleep(long millis) throws InterruptedException {
        await(new CompletableFuture<>(), millis);
    }

    boolean isClosing() {
        return isClosing;
    }

    void checkOpen() {
        if (isClosing) {
            throw new ClientClosedException();
        }
    }

    void stopAll() {
        isClosing = true;
        List.copyOf(running).forEach(work -> work.stop.run());
    }

    /** Returns whether all work has ended in time. Polling keeps the frequent end of work free of a lock. */
    boolean awaitIdle(long millis) throws InterruptedException {
        for (long left = millis; left > 0 && !running.isEmpty(); left -= POLL_MS) {
            Thread.sleep(POLL_MS);
        }
        return running.isEmpty();
    }
}
