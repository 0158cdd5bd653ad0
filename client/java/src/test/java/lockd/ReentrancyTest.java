package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import org.junit.jupiter.api.Test;

/** From which lock a nested call borrows. */
class ReentrancyTest extends NestedFixture {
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
    void lockThatAnotherThreadHasClosedIsNotLent() throws Exception {
        HeldLock lock = client.lock("a");
        inThread(() -> lock.call(HeldLock::token)).get();
        assertNotEquals(lock.token(), tokenOf(REENTRANT));
    }

    @Test
    void anotherThreadBorrowsNothing() throws Exception {
        try (HeldLock lock = client.lock("a")) {
            assertNotEquals(lock.token(), inThread(() -> tokenOf(REENTRANT)).get());
        }
    }

    @Test
    void twoDetachedBorrowersNeverRunTogether() throws Exception {
        client.lock("a");
        client.lock("a", REENTRANT.detached());
        assertThrows(IllegalStateException.class, () -> client.lock("a", REENTRANT.detached()));
    }

    @Test
    void detachedBorrowerExcludesOthersAfterItsOwnLenderHasEnded() throws Exception {
        HeldLock outer = client.lock("a");
        HeldLock task = client.lock("a", REENTRANT).call(helper -> client.lock("a", REENTRANT.detached()));
        assertThrows(IllegalStateException.class, () -> client.lock("a", REENTRANT.detached()));
        assertThrows(IllegalStateException.class, () -> tokenOf(REENTRANT));
        task.close();
        assertEquals(outer.token(), tokenOf(REENTRANT));
    }

    @Test
    void detachedLockIsLentOnlyInItsTask() throws Exception {
        HeldLock lock = client.lock("a", DETACHED);
        assertNotEquals(lock.token(), tokenOf(REENTRANT));
        assertEquals(lock.token(), inThread(() -> lock.call(held -> tokenOf(REENTRANT))).get());
    }

    @Test
    void exclusiveLockIsNotLentTogetherWithAFurtherOne() throws Exception {
        client.lock("a");
        assertThrows(IllegalStateException.class, () -> client.lockAll(List.of("a", "b"), REENTRANT));
    }

    @Test
    void callWithoutTheOptionWarnsThatItMayWaitForItself() throws Exception {
        HeldLock outer = client.lock("a");
        assertNotEquals(outer.token(), tokenOf(Options.defaults()));
        await(() -> log.toString().contains("may wait for itself; pass the lock"));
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
