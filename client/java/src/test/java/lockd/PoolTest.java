package lockd;

import static org.junit.jupiter.api.Assertions.assertSame;

import java.util.Map;
import org.junit.jupiter.api.Test;

/** Which of a holder's two connections a call takes, if one has failed. */
class PoolTest {
    private static final long NOW = 1000;
    private static final Request<Void> CALL = new Request<>("/", "jobs", Map.of(), null, 0, Void.class, none -> true);

    private final Pool pool = new Pool();
    private final Pool.Idle failed = new Pool.Idle(null, NOW, -Clock.NEVER - NOW);
    private final Pool.Idle healthy = new Pool.Idle(null, NOW, NOW);

    PoolTest() {
        pool.put(failed);
        pool.put(healthy);
    }

    private Pool.Idle takeForCall(long now) {
        return pool.take(CALL, true, connection -> true, now);
    }

    @Test
    void healthyOneIsKeptForTheRetryOfARenewal() {
        pool.noteRenewal(true, NOW);
        assertSame(failed, takeForCall(NOW));
    }

    @Test
    void healthyOneIsLentOnceTheRetryHasSucceeded() {
        pool.noteRenewal(true, NOW);
        pool.noteRenewal(false, NOW);
        assertSame(healthy, takeForCall(NOW));
    }

    @Test
    void healthyOneIsLentIfTheRetryHasGoneToAnotherNode() {
        pool.noteRenewal(true, NOW);
        assertSame(healthy, takeForCall(NOW + Attempts.TIMEOUT_MS));
    }
}
