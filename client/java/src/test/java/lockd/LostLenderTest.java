package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Inside a lost lock, a new grant would let stale work pass the fence. */
class LostLenderTest extends NestedFixture {
    @Test
    void callFailsWithTheLossUntilTheLockIsClosed() throws Exception {
        HeldLock outer = client.lock("a");
        lose(outer);
        assertEquals(outer.whyStopped(), assertThrows(LockLostException.class, () -> tokenOf(REENTRANT)).getMessage());
        assertEquals(List.of("a"), node.locks("acquire"));
        assertThrows(LockLostException.class, outer::close);
        assertNotEquals(outer.token(), tokenOf(REENTRANT));
    }

    @Test
    void callNoticesThatTheMachineHasSlept() throws Exception {
        client.lock("a");
        sleepMachine(Duration.ofHours(2));
        assertThrows(LockLostException.class, () -> tokenOf(REENTRANT));
    }

    @Test
    void namedLockAndThoseAroundItFailTheCallAfterTheyAreClosed() throws Exception {
        HeldLock outer = detached("a");
        HeldLock further = client.lock("b", DETACHED.inside(outer));
        lose(outer);
        assertThrows(LockLostException.class, outer::close);
        further.close();
        assertThrows(LockLostException.class, () -> tokenOf(REENTRANT.inside(outer)));
        assertThrows(LockLostException.class, () -> tokenOf(REENTRANT.inside(further)));
    }

    @Test
    void lossThatOnlyTheReleaseRevealsCounts() throws Exception {
        HeldLock outer = detached("a");
        node.on("release", call -> FakeNode.problem(404, "lease_not_found"));
        assertThrows(LockLostException.class, outer::close);
        assertThrows(LockLostException.class, () -> borrow(outer));
    }

    @Test
    void lossOfAGrantThatIsStillLentCountsAfterANormalEnd() throws Exception {
        HeldLock outer = detached("a");
        borrow(outer);
        outer.close();
        lose(outer);
        assertThrows(LockLostException.class, () -> borrow(outer));
        assertEquals(List.of("a"), node.locks("acquire"));
    }

    @Test
    void deadlineOfAReleasedGrantIsNoLoss() throws Exception {
        HeldLock outer = detached("a");
        outer.close();
        sleepMachine(Duration.ofHours(2));
        assertNotEquals(outer.token(), borrow(outer).token());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void newGrantProvesThatALentOneIsLost(boolean isShared) throws Exception {
        Options options = isShared ? DETACHED.shared() : DETACHED;
        HeldLock outer = client.lock("a", options);
        HeldLock child = client.lock("a", options.reentrant().inside(outer));
        outer.close();
        assertThrows(LockLostException.class, () -> borrow(outer));
        assertFalse(child.isHeld());
        await(() -> node.calls("release").stream().anyMatch(call -> call.body().contains("\"token\":2")));
    }

    @Test
    void lockAtWhichACallHasWaitedCountsAfterItsEnd() throws Exception {
        CompletableFuture<HeldLock> lent = new CompletableFuture<>();
        var call = waiting(() -> {
            HeldLock outer = client.lock("a");
            borrow(outer);
            lent.complete(outer);
            return tokenOf(REENTRANT);
        });
        lent.get();
        await(() -> LockSupport.getBlocker(call.thread()) instanceof Condition);
        CompletableFuture<Void> closed = new CompletableFuture<>();
        node.on("acquire", request -> {
            closed.join(); // an earlier grant would make close report the loss too
            return node.grant(request);
        });
        lent.get().close();
        closed.complete(null);
        assertFailsWith(LockLostException.class, call.result());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void callThatOutrunsAReleaseWaitsForItsOutcome(boolean isLost) throws Exception {
        HeldLock outer = detached("a");
        CompletableFuture<FakeNode.Reply> outcome = new CompletableFuture<>();
        node.on("release", call -> outcome.join());
        outer.closeInBackground();
        Future<HeldLock> call = inThread(() -> borrow(outer));
        await(() -> !outer.scope.session.watchdog.locks().isEmpty());
        outcome.complete(isLost ? FakeNode.problem(404, "lease_not_found") : FakeNode.problem(403, "forbidden"));
        if (isLost) {
            assertFailsWith(LockLostException.class, call);
        } else {
            assertNotEquals(outer.token(), call.get().token());
        }
    }

    @Test
    void lostLockOfTheThreadFailsACallThatNamesAnother() throws Exception {
        HeldLock named = client.lock("b");
        HeldLock own = client.lock("a");
        lose(own);
        assertThrows(LockLostException.class, () -> tokenOf(REENTRANT.inside(named)));
        assertNotEquals(own.token(), borrow(named).token());
    }

    @ParameterizedTest
    @ValueSource(strings = {"another thread", "this thread", "detached"})
    void closedLockThatAnEnclosingOneHasNamedFailsTheCall(String kind) throws Exception {
        HeldLock outer = "this thread".equals(kind) ? client.lock("a") : detached("a");
        client.lock("b", ("detached".equals(kind) ? DETACHED : REENTRANT).inside(outer)).run(further -> {
            lose(outer);
            assertThrows(LockLostException.class, outer::close);
            assertThrows(LockLostException.class, () -> tokenOf(REENTRANT));
        });
        assertNotEquals(outer.token(), tokenOf(REENTRANT));
    }

    @Test
    void callsThatDoNotAskForTheLostLockAcquire() throws Exception {
        HeldLock outer = client.lock("a");
        lose(outer);
        for (Options options : List.of(Options.defaults().inside(outer), Options.defaults().shared(),
                REENTRANT.hold(Duration.ofSeconds(1)))) {
            assertNotEquals(outer.token(), tokenOf(options));
        }
        client.lock("b", REENTRANT).close();
    }

    @Test
    void newGrantInsideALostLockLends() throws Exception {
        lose(client.lock("a"));
        HeldLock again = client.lock("a");
        assertEquals(again.token(), tokenOf(REENTRANT));
        assertEquals(again.token(), tokenOf(REENTRANT.inside(again)));
    }

    @Test
    void callThatWaitsForItsTurnFails() throws Exception {
        HeldLock outer = detached("a");
        borrow(outer);
        var call = waiting(() -> tokenOf(REENTRANT.inside(outer)));
        lose(outer);
        assertFailsWith(LockLostException.class, call.result());
        assertEquals(List.of("a"), node.locks("acquire"));
    }

    @Test
    void callThatWaitsInTheLendersTaskFailsWithTheLossAndStaysInterrupted() throws Exception {
        HeldLock outer = detached("a");
        borrow(outer);
        CompletableFuture<Boolean> isInterrupted = new CompletableFuture<>();
        waiting(() -> outer.call(lock -> {
            try {
                return tokenOf(REENTRANT);
            } catch (LockLostException e) {
                isInterrupted.complete(Thread.currentThread().isInterrupted());
                throw e;
            } finally {
                isInterrupted.complete(false);
            }
        }));
        Semaphore wakeUp = new Semaphore(0);
        outer.scope.session.threads.timers.execute(wakeUp::acquireUninterruptibly); // so the interrupt comes first
        lose(outer);
        boolean got = isInterrupted.get();
        wakeUp.release();
        assertTrue(got);
    }

    @Test
    void callThatWaitsForItsOtherNameFailsAndReleasesThat() throws Exception {
        Options shared = Options.defaults().shared();
        HeldLock outer = client.lock("a", shared);
        node.on("acquire", call -> {
            lose(outer);
            outer.closeInBackground();
            return node.grant(call);
        });
        assertThrows(LockLostException.class, () -> client.lockAll(List.of("a", "b"), shared.reentrant()));
        assertEquals(List.of("b"), node.locks("release"));
    }

    @Test
    void lossOutranksTheRefusalOfTheOtherName() throws Exception {
        HeldLock outer = client.lock("a", Options.defaults().shared());
        node.on("acquire", call -> {
            lose(outer);
            return FakeNode.problem(409, "lock_held");
        });
        assertThrows(LockLostException.class, () -> client.lockAll(List.of("a", "b"), TRY.shared()));
    }
}
