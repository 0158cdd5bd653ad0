package lockd;

import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Ways to block. */
final class Waits {
    private Waits() {
    }

    /** Something that blocks for at most a time, and returns whether it is done. */
    interface Timed {
        boolean await(long millis) throws InterruptedException;
    }

    /** Returns whether a future has completed in time, in any way. */
    static boolean await(CompletableFuture<?> future, long millis) throws InterruptedException {
        try {
            future.get(millis, TimeUnit.MILLISECONDS);
        } catch (ExecutionException | CancellationException | TimeoutException e) {
            return future.isDone();
        }
        return true;
    }

    /** Waits even in an interrupted thread, and leaves it interrupted. */
    static boolean uninterruptibly(long millis, Timed wait) {
        long startedAt = System.nanoTime();
        boolean wasInterrupted = false;
        try {
            while (true) {
                try {
                    return wait.await(millis - TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - startedAt));
                } catch (InterruptedException e) {
                    wasInterrupted = true;
                }
            }
        } finally {
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
