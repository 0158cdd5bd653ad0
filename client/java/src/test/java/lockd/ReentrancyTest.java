package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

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
    void anotherThreadBorrowsOnlyInside() throws Exception {
        try (HeldLock lock = client.lock("a")) {
            assertNotEquals(lock.token(), inThread(() -> tokenOf(REENTRANT)).get());
            assertEquals(lock.token(), inThread(() -> tokenOf(REENTRANT.inside(lock))).get());
        }
    }

    @Test
    void threadAndThenItsExecutorBorrowTheSameLock() throws Exception {
        ExecutorService executor = Executors.newSingleThreadExecutor();
        try (HeldLock outer = client.lock("a")) {
            client.lock("a", REENTRANT).run(lock -> assertEquals(outer.token(), lock.token()));
            assertEquals(outer.token(), executor.submit(() -> tokenOf(REENTRANT.inside(outer))).get());
            assertEquals(List.of(), node.locks("release"));
        } finally {
            executor.shutdown();
        }
        assertEquals(List.of("a"), node.locks("acquire"));
        assertEquals(List.of("a"), node.locks("release"));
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
    void lockTakenInsideEnclosesItsThreadUntilItIsClosed() throws Exception {
        HeldLock outer = detached("a");
        try (HeldLock inner = client.lock("a", REENTRANT.inside(outer))) {
            assertEquals(inner.token(), tokenOf(TRY));
        }
        assertNull(Chain.ofThread());
        assertNotEquals(outer.token(), tokenOf(TRY));
    }

    @Test
    void lockTakenInsideHidesNoLockOfItsThread() throws Exception {
        HeldLock outer = detached("a");
        HeldLock own = client.lock("b");
        try (HeldLock inner = client.lock("c", Options.defaults().inside(outer))) {
            assertEquals(outer.token(), tokenOf(TRY));
            assertEquals(own.token(), client.lock("b", TRY).call(HeldLock::token));
            assertEquals(own.token(), inThread(() -> client.lock("b", TRY.inside(inner)).call(HeldLock::token)).get());
        }
        assertEquals(own.token(), client.lock("b", TRY).call(HeldLock::token));
        assertNotEquals(outer.token(), tokenOf(TRY));
    }

    @Test
    void namedLockDoesNotEncloseTheThreadAfterAnotherHasClosedTheInnerOne() throws Exception {
        HeldLock outer = detached("a");
        HeldLock inner = client.lock("a", REENTRANT.inside(outer));
        inThread(() -> inner.call(HeldLock::token)).get();
        assertNotEquals(outer.token(), tokenOf(TRY));
    }

    @Test
    void coroutineThatIsDetachedLendsNothingToItsThread() throws Exception {
        HeldLock outer = detached("a");
        borrow(outer);
        assertNotEquals(outer.token(), tokenOf(TRY));
        assertThrows(LockHeldException.class, () -> tokenOf(TRY.inside(outer)));
    }

    @Test
    void callThatNamesALockDoesNotBorrowAnUnrelatedOneOfItsThread() throws Exception {
        HeldLock named = detached("b");
        client.lock("a");
        node.on("acquire", call -> FakeNode.problem(409, "lock_held"));
        assertThrows(LockHeldException.class, () -> tokenOf(TRY.inside(named)));
    }

    /** The inner calls stand for another task, which the thread runs while the borrower joins or is suspended. */
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void taskThatSharesABorrowersThreadWaitsForItsTurn(boolean isInPool) throws Exception {
        HeldLock outer = detached("a");
        Options sibling = (isInPool ? REENTRANT : REENTRANT.detached()).waitFor(Duration.ofMillis(1));
        FutureTask<Long> borrower = new FutureTask<>(() -> client.lock("a", REENTRANT.inside(outer)).call(lock -> {
            assertThrows(LockHeldException.class, () -> tokenOf(sibling.inside(outer)));
            try (HeldLock further = client.lock("b", (isInPool ? REENTRANT : DETACHED).inside(outer))) {
                assertThrows(LockHeldException.class, () -> tokenOf(sibling.inside(further)));
                assertEquals(outer.token(), tokenOf(TRY));
            }
            return tokenOf(sibling.inside(lock));
        }));
        Executor executor = isInPool ? ForkJoinPool.commonPool() : Runnable::run;
        executor.execute(borrower);
        assertEquals(outer.token(), borrower.get());
        assertEquals(1, log.stream().filter(line -> line.contains("wait for itself; pass the lock")).count());
    }

    @Test
    void borrowerThatNamesTheOuterLockBorrowsFromItself() throws Exception {
        HeldLock outer = detached("a");
        Options named = TRY.inside(outer);
        client.lock("a", named).run(first -> client.lock("a", named).run(second -> {
            assertEquals(outer.token(), tokenOf(named));
            assertFailsWith(LockHeldException.class, inThread(() -> tokenOf(named)));
        }));
    }

    @Test
    void borrowerBorrowsFromItselfAfterTheLocksThatItNamesHaveEnded() throws Exception {
        HeldLock outer = detached("a");
        HeldLock further = client.lock("b", DETACHED.inside(outer));
        try (HeldLock inner = client.lock("a", TRY.inside(further))) {
            further.close();
            outer.close();
            assertEquals(inner.token(), tokenOf(TRY.inside(further)));
            assertEquals(inner.token(), tokenOf(TRY.inside(outer)));
        }
    }

    @Test
    void locksAroundAClosedOneStillLend() throws Exception {
        HeldLock outer = detached("a");
        HeldLock inner = borrow(outer);
        inner.close();
        assertEquals(outer.token(), tokenOf(TRY.inside(inner)));
        outer.close();
        assertNotEquals(outer.token(), tokenOf(TRY.inside(inner)));
    }

    @Test
    void loopThatPassesEachLockOnDoesNotKeepThem() throws Exception {
        HeldLock lock = detached("a");
        WeakReference<Scope> first = new WeakReference<>(lock.scope);
        for (int round = 0; round < 4; round++) {
            lock.close();
            lock = borrow(lock);
        }
        await(() -> {
            System.gc();
            return first.get() == null;
        });
        lock.close();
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
