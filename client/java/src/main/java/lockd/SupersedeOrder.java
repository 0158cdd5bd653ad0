package lockd;

import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Sends the superseding calls of one client in the order in which they were made.
 *
 * <p>The cluster orders such requests by their arrival, and those of one client can overtake each other on their
 * connections. So a call begins only when the cluster has ordered the previous one for that lock. A request that waits
 * gets no response that could prove this. The newer call therefore sends a copy of it with a short wait, which the
 * cluster takes for a retry. Any response to the copy shows that the key has its place in the order.
 */
final class SupersedeOrder {
    /** If the copy arrives first, it keeps the place until the original does. */
    private static final long COPY_WAIT_MS = 100;

    private final Session session;
    /** The last call for each lock, until it and all before it have settled. */
    private final Map<LockName, Call> lastCalls = new ConcurrentHashMap<>();

    private static final class Call {
        private final Acquisition acquisition;
        private final CompletableFuture<Void> mayBegin = new CompletableFuture<>();
        private final CompletableFuture<Void> over = new CompletableFuture<>();
        private volatile Call previous;

        Call(Acquisition acquisition) {
            this.acquisition = acquisition;
        }
    }

    SupersedeOrder(Session session) {
        this.session = session;
    }

    Grant acquire(Want want, long end, String heldLeases) throws InterruptedException {
        Call call = new Call(new Acquisition(session, want, end, heldLeases));
        LockName name = want.names().get(0);
        Call previous = lastCalls.put(name, call);
        call.previous = previous;
        CompletableFuture<?> ordered = previous == null ? Acquirer.IMMEDIATELY
                : previous.mayBegin.thenCompose(none -> order(previous, want, call.acquisition.giveUpAt()));
        ordered.thenRun(() -> call.mayBegin.complete(null));
        try {
            Grant grant = call.acquisition.run(call.mayBegin);
            endOlderCalls(call, want);
            return grant;
        } catch (LockHeldException | SupersededException e) {
            endOlderCalls(call, want);
            throw e;
        } finally {
            call.over.complete(null);
            call.acquisition.settled.runAfterBoth(call.mayBegin, () -> {
                lastCalls.remove(name, call);
                forgetEndedCalls(call);
            });
        }
    }

    /** Returns a future that completes when no request of a call can count as new any more. */
    private CompletableFuture<?> order(Call call, Want want, long endsAt) {
        if (call.over.isDone()) {
            return call.acquisition.settled;
        }
        var copy = Retry.start(session, want::action, call.acquisition.request(COPY_WAIT_MS), endsAt);
        // A call that ends withdraws its key, but not for ever. A copy after that would be granted to nobody.
        call.over.thenRun(() -> copy.result.complete(null));
        return copy.result.thenCompose(
                response -> call.over.isDone() ? call.acquisition.settled : Acquirer.IMMEDIATELY);
    }

    /**
     * Ends the calls before one that the cluster has accepted. If their requests are stuck at a node, the cluster has
     * not superseded them, and would grant their retries once the lock is free.
     */
    private static void endOlderCalls(Call accepted, Want want) {
        for (Call older = accepted.previous; older != null; older = older.previous) {
            older.acquisition.stop(new SupersededException(want.action() + ": superseded by a newer request of "
                    + Wire.JSON.toJson(want.terms().owner) + ", in the same client"));
        }
    }

    /** Keeps the chain as short as the calls that are still running. */
    private static void forgetEndedCalls(Call call) {
        while (call.previous != null && call.previous.acquisition.settled.isDone()) {
            call.previous = call.previous.previous;
        }
    }
}
