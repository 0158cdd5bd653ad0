package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import org.junit.jupiter.api.Test;

/** The fake node grants a lock twice, so a new token shows that a call has not borrowed. */
class ReentrancyTest extends Fixture {
    private static final Options REENTRANT = Options.defaults().reentrant();

    private long tokenOf(Options options) throws InterruptedException {
        return client.lock("a", options).call(HeldLock::token);
    }

    @Test
    void threadBorrowsItsLockAndTheLastUserReleases() throws Exception {
        HeldLock outer = client.lock("a");
        HeldLock inner = client.lock("a", REENTRANT);
        assertEquals(outer.token(), inner.token());
        outer.close();
        inner.check();
        assertEquals(List.of(), node.locks("release"));
        inner.close();
        assertEquals(List.of("a"), node.locks("acquire"));
        assertEquals(List.of("a"), node.locks("release"));
        assertNotEquals(outer.token(), tokenOf(REENTRANT));
    }

    @Test
    void anotherThreadBorrowsOnlyInside() throws Exception {
        try (HeldLock lock = client.lock("a")) {
            assertNotEquals(lock.token(), inThread(() -> tokenOf(REENTRANT)).get());
            assertEquals(lock.token(), inThread(() -> tokenOf(REENTRANT.inside(lock))).get());
        }
    }

    @Test
    void detachedLockIsLentOnlyInsideOrInItsTask() throws Exception {
        HeldLock lock = client.lock("a", Options.defaults().detached());
        assertNotEquals(lock.token(), tokenOf(REENTRANT));
        assertEquals(lock.token(), tokenOf(REENTRANT.inside(lock)));
        assertEquals(lock.token(), inThread(() -> lock.call(held -> tokenOf(REENTRANT))).get());
    }

    @Test
    void lockThatAnotherThreadHasClosedIsNotLent() throws Exception {
        HeldLock lock = client.lock("a");
        inThread(() -> lock.call(HeldLock::token)).get();
        assertNotEquals(lock.token(), tokenOf(REENTRANT));
    }

    @Test
    void borrowerSharesTheLoss() throws Exception {
        HeldLock outer = client.lock("a");
        HeldLock inner = client.lock("a", REENTRANT);
        lose(outer);
        assertFalse(inner.isHeld());
    }

    @Test
    void sharedLockCannotBeUpgraded() throws Exception {
        client.lock("a", Options.defaults().shared())
                .run(lock -> assertThrows(IllegalStateException.class, () -> tokenOf(REENTRANT)));
    }
}
