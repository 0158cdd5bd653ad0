package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** A lock lends until it is closed, but a loop that restarts itself from inside cannot keep it. */
class OutlivingBorrowerTest extends NestedFixture {
    /** Its pause is a minute. */
    private static final int LATE_GENERATION = 6;

    /** Returns the only open borrower of a line of them, each of which has outlived the one before. */
    private HeldLock ofGeneration(int generation, Options options) throws InterruptedException {
        List<HeldLock> line = new ArrayList<>(List.of(client.lock("a", options)));
        for (int i = 0; i < generation; i++) {
            line.add(client.lock("a", options.reentrant().inside(line.get(i))));
        }
        line.subList(0, generation).forEach(HeldLock::close);
        return line.get(generation);
    }

    @Test
    void pauseGrowsTenfoldUpToAMinute() {
        assertEquals(List.of(0L, 0L, 10L, 100L, 1000L, 10_000L, 60_000L, 60_000L),
                Stream.of(0, 1, 2, 3, 4, 5, 6, 1000).map(Turns::pauseMsAt).toList());
    }

    @Test
    void lenderThatEndsDuringTheLookupLeavesAllNamesToTheNextOne() throws Exception {
        List<String> names = List.of("a", "b", "c", "d");
        HeldLock outer = null;
        for (String name : names) {
            outer = client.lock(name, outer == null ? DETACHED : DETACHED.inside(outer));
        }
        for (int round = 0; round < 1000; round++) {
            HeldLock lender = client.lockAll(names, REENTRANT.detached().inside(outer));
            Future<Void> end = inThread(() -> {
                lender.close();
                return null;
            });
            while (!end.isDone()) {
                client.lockAll(names, REENTRANT.detached().inside(lender)).close();
                Thread.yield();
            }
            end.get();
        }
        assertEquals(names, node.locks("acquire"));
    }

    @Test
    void backgroundTaskLendsImmediatelyAtAnyDepth() throws Exception {
        HeldLock task = ofGeneration(1, DETACHED);
        HeldLock helper = client.lock("a", TRY.detached().inside(task));
        assertEquals(task.token(), tokenOf(TRY.inside(helper)));
        helper.close();
        assertEquals(List.of(), node.locks("release"));
        task.close();
        assertEquals(List.of("a"), node.locks("release"));
    }

    @Test
    void nobodyPausesWhileTheOutermostLockIsOpen() throws Exception {
        HeldLock lock = borrow(detached("a"));
        for (int round = 0; round < LATE_GENERATION; round++) {
            HeldLock next = client.lock("a", TRY.detached().inside(lock));
            lock.close();
            lock = next;
        }
        assertEquals(List.of("a"), node.locks("acquire"));
    }

    @Test
    void borrowerThatHasEndedBeforeItsLenderIsNoGeneration() throws Exception {
        HeldLock outer = detached("a");
        HeldLock middle = borrow(outer);
        HeldLock inner = borrow(middle);
        middle.close();
        outer.close();
        assertEquals(outer.token(), tokenOf(TRY.inside(inner)));
    }

    @Test
    void secondGenerationLendsAfterAPauseToEachCall() throws Exception {
        HeldLock lender = ofGeneration(2, DETACHED);
        assertEquals(lender.token(), tokenOf(REENTRANT.inside(lender)));
        assertThrows(LockHeldException.class, () -> tokenOf(TRY.inside(lender)));
    }

    @Test
    void pauseCountsTowardsTheWait() throws Exception {
        HeldLock lender = ofGeneration(LATE_GENERATION, DETACHED);
        assertThrows(LockHeldException.class, () -> tokenOf(REENTRANT.waitFor(Duration.ofMillis(5)).inside(lender)));
    }

    @Test
    void callInTheLendersThreadNeverPauses() throws Exception {
        HeldLock lender = ofGeneration(LATE_GENERATION, Options.defaults());
        assertEquals(lender.token(), tokenOf(TRY));
        assertEquals(lender.token(), tokenOf(TRY.inside(lender)));
    }

    @Test
    void nextRoundOfALoopGoesToTheCluster() throws Exception {
        HeldLock round = ofGeneration(LATE_GENERATION, DETACHED);
        var next = waiting(() -> tokenOf(REENTRANT.inside(round)));
        round.close();
        assertNotEquals(round.token(), next.result().get());
    }

    @Test
    void sharedCallWithoutTheOptionTriesTheClusterAndThenPauses() throws Exception {
        Options shared = Options.defaults().shared();
        HeldLock lender = ofGeneration(2, shared.detached());
        assertNotEquals(lender.token(), tokenOf(shared.inside(lender)));
        node.on("acquire", call -> FakeNode.problem(409, "lock_held"));
        assertThrows(LockHeldException.class, () -> tokenOf(shared.waitFor(Duration.ZERO).inside(lender)));
        assertEquals(lender.token(), tokenOf(shared.inside(lender)));
    }

    @Test
    void readerThatNamesAClosedLockBorrowsFromItsThreadIfAWriterWaits() throws Exception {
        HeldLock outer = client.lock("a", DETACHED.shared());
        Options nested = Options.ofWait(Duration.ZERO).shared().inside(outer);
        try (HeldLock own = client.lock("a", nested)) {
            outer.close();
            node.on("acquire", call -> FakeNode.problem(409, "lock_held"));
            assertEquals(own.token(), tokenOf(nested));
            assertEquals(own.token(), tokenOf(nested.reentrant()));
            assertThrows(LockHeldException.class, () -> tokenOf(nested.detached()));
        }
    }

    @Test
    void readerThatNamesAnotherLockBorrowsOnlyASharedOneFromItsThread() throws Exception {
        Options nested = TRY.shared().inside(detached("b"));
        HeldLock reader = client.lock("a", nested);
        client.lock("exclusive");
        node.on("acquire", call -> FakeNode.problem(409, "lock_held"));
        assertEquals(reader.token(), tokenOf(nested));
        assertThrows(LockHeldException.class, () -> client.lock("exclusive", nested));
    }

    @Test
    void readersHandALockOnWithoutAPauseUnlessAWriterWaits() throws Exception {
        HeldLock lender = ofGeneration(2, DETACHED.shared());
        assertNotEquals(lender.token(), tokenOf(TRY.shared().inside(lender)));
        node.on("acquire", call -> FakeNode.problem(409, "lock_held"));
        assertEquals(lender.token(), tokenOf(REENTRANT.shared().inside(lender)));
    }

    @Test
    void readerThatHasTriedTheClusterChecksItsLenderAgain() throws Exception {
        HeldLock lender = ofGeneration(2, DETACHED.shared());
        node.on("acquire", call -> {
            lender.scope.claims.get(0).grant.lose("the test says so", true);
            return node.grant(call);
        });
        assertThrows(LockLostException.class, () -> tokenOf(TRY.shared().inside(lender)));
    }

    @Test
    void interruptAndLossEndThePause() throws Exception {
        HeldLock lender = ofGeneration(LATE_GENERATION, DETACHED);
        var interrupted = waiting(() -> borrow(lender));
        var lost = waiting(() -> borrow(lender));
        interrupted.thread().interrupt();
        assertFailsWith(InterruptedException.class, interrupted.result());
        lender.scope.claims.get(0).grant.lose("the test says so", true);
        assertFailsWith(LockLostException.class, lost.result());
    }

    @Test
    void closingTheClientEndsThePause() throws Exception {
        HeldLock lender = ofGeneration(LATE_GENERATION, DETACHED);
        var call = waiting(() -> borrow(lender));
        client.close();
        assertFailsWith(ClientClosedException.class, call.result());
    }
}
