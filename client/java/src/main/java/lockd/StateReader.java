package lockd;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/** Reads and watches one lock. */
final class StateReader {
    private static final long READ_TIMEOUT_MS = 10_000;
    /** A node that hangs can hide a change for this long. */
    private static final long WATCH_WAIT_MS = 10_000;
    private static final int MAX_HOLDERS = 10_000;

    private final Session session;
    private final LockName name;
    private boolean hasWarned;

    StateReader(Session session, LockName name) {
        this.session = session;
        this.name = name;
    }

    LockState read() throws InterruptedException {
        return withAllHolders(readPage("", 0, READ_TIMEOUT_MS), READ_TIMEOUT_MS);
    }

    void watch(Consumer<LockState> listener) throws InterruptedException {
        try {
            Wire.State state = readPage("", 0, Clock.NEVER);
            while (true) {
                listener.accept(withAllHolders(state, Clock.NEVER));
                long seen = state.index();
                while (state.index() == seen) { // without a change, the node responds at the end of the wait
                    String query = "&index=" + seen + "&wait=" + Wire.duration(WATCH_WAIT_MS);
                    state = readPage(query, WATCH_WAIT_MS, Clock.NEVER);
                }
            }
        } catch (ClientClosedException e) {
            if (!session.lifecycle.isClosing()) { // the listener has used another client
                throw e;
            }
        }
    }

    /**
     * The pages are separate reads. The result has the index of the first, so a watch reads the lock again if it has
     * changed in between.
     */
    private LockState withAllHolders(Wire.State first, long timeoutMs) throws InterruptedException {
        List<Holder> holders = new ArrayList<>(first.holders());
        long after = first.holdersNext();
        while (after != 0 && holders.size() < MAX_HOLDERS) {
            Wire.State page = readPage("&holders_after=" + after, 0, timeoutMs);
            if (!page.holders().isEmpty() && page.holders().get(0).token() <= after) {
                throw new LockdException("", "read " + name + ": the response is not the next page; check the proxy");
            }
            holders.addAll(page.holders());
            after = page.holdersNext();
        }
        if (after != 0 && !hasWarned) {
            hasWarned = true;
            session.threads.warn("read " + name + ": the list has only the first " + holders.size() + " holders");
        }
        Duration closedFor = Duration.ofMillis(first.closedForMs());
        return new LockState(name.toString(), holders, after == 0, first.queueLength(), closedFor, first.index());
    }

    private Wire.State readPage(String query, long waitMs, long timeoutMs) throws InterruptedException {
        session.lifecycle.checkOpen();
        var request = new Request<>(name.path("") + query, name.namespace(), Map.of(), null, waitMs, Wire.State.class,
                state -> state.holders() != null && name.equals(new LockName(state.namespace(), state.lock())));
        return Retry.start(session, () -> "read " + name, request, session.clock.now() + timeoutMs).await();
    }
}
