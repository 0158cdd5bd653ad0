package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** How parallel borrowers of an exclusive lock wait for each other. */
class TurnsTest extends NestedFixture {
    private static final int CHILDREN = 200;
    private static final int MAX_CLOCK_READS_PER_CHILD = 80;

    private final AtomicInteger clockReads = new AtomicInteger();

    /** Each look at a waiting call reads the clock for its lender's deadline, so the reads measure the work. */
    private void countClockReads() {
        Thread main = Thread.currentThread();
        Clock clock = new Clock(System::nanoTime, () -> {
            if (Thread.currentThread() == main || THREAD_NAME.equals(Thread.currentThread().getName())) {
                clockReads.incrementAndGet();
            }
            return System.currentTimeMillis();
        }, () -> Clock.NO_UPTIME);
        client.close();
        client = new LockdClientBuilder(Map.of(), clock).ttl(Duration.ofMillis(FakeNode.TTL_MS))
                .addresses(node.address()).build();
    }

    private void assertLinear() {
        assertTrue(clockReads.get() < CHILDREN * MAX_CLOCK_READS_PER_CHILD, clockReads + " reads of the clock");
    }

    /** Returns one lock for "a" and "b". The fake node grants only single ones, so it borrows them. */
    private HeldLock both() throws InterruptedException {
        HeldLock b = client.lock("b", DETACHED.inside(detached("a")));
        return client.lockAll(List.of("a", "b"), REENTRANT.detached().inside(b));
    }

    private Future<Long> waitForBoth(HeldLock lender) throws InterruptedException {
        return waiting(() -> client.lockAll(List.of("a", "b"), REENTRANT.inside(lender)).call(HeldLock::token))
                .result();
    }

    @Test
    void turnsComeInOrderAndAreLinear() throws Exception {
        countClockReads();
        HeldLock outer = both();
        HeldLock first = borrow(outer);
        List<Integer> order = new CopyOnWriteArrayList<>();
        List<Future<Boolean>> children = new ArrayList<>();
        for (int i = 0; i < CHILDREN; i++) {
            int child = i;
            List<String> names = child % 2 == 0 ? List.of("a") : List.of("a", "b");
            children.add(waiting(() -> client.lockAll(names, REENTRANT.inside(outer)).call(lock -> order.add(child)))
                    .result());
        }
        first.close();
        for (Future<Boolean> child : children) {
            child.get();
        }
        assertEquals(IntStream.range(0, CHILDREN).boxed().toList(), order);
        assertLinear();
    }

    @Test
    void interruptsAreLinearAndTakeNoTurnAway() throws Exception {
        countClockReads();
        HeldLock outer = detached("a");
        HeldLock first = borrow(outer);
        List<Waiting<HeldLock>> children = new ArrayList<>();
        for (int i = 0; i < CHILDREN; i++) {
            children.add(waiting(() -> borrow(outer)));
        }
        var last = waiting(() -> borrow(outer));
        for (Waiting<HeldLock> child : children) {
            child.thread().interrupt();
            assertFailsWith(InterruptedException.class, child.result());
        }
        first.close();
        assertEquals(outer.token(), last.result().get().token());
        assertLinear();
    }

    @Test
    void callsWithAFurtherLockAreLinearWhileOthersUseOneOfTheirNames() throws Exception {
        countClockReads();
        HeldLock outer = both();
        HeldLock further = client.lock("c", DETACHED.inside(outer));
        HeldLock b = client.lock("b", REENTRANT.detached().inside(outer));
        List<Future<Long>> children = new ArrayList<>();
        for (int i = 0; i < CHILDREN; i++) {
            children.add(waitForBoth(further));
        }
        for (int i = 0; i < CHILDREN; i++) {
            tokenOf(TRY.inside(further));
        }
        b.close();
        for (Future<Long> child : children) {
            assertEquals(outer.token(), child.get());
        }
        assertLinear();
    }

    @Test
    void onlyACallWithAFurtherLockPassesTheFirst() throws Exception {
        HeldLock outer = both();
        HeldLock a = borrow(outer);
        HeldLock b = client.lock("b", REENTRANT.detached().inside(outer));
        Future<Long> first = waitForBoth(outer);
        var passing = waiting(() -> tokenOf(REENTRANT.inside(b)));
        a.close();
        assertEquals(outer.token(), passing.result().get());
        assertThrows(LockHeldException.class, () -> tokenOf(TRY.inside(outer)));
        assertFalse(first.isDone());
        b.close();
        assertEquals(outer.token(), first.get());
    }

    @Test
    void freeNameGoesToTheSecondWhenTheFirstGivesUp() throws Exception {
        HeldLock outer = both();
        client.lock("b", REENTRANT.detached().inside(outer));
        var first = waiting(() -> client.lockAll(List.of("a", "b"), REENTRANT.inside(outer)));
        var second = waiting(() -> borrow(outer));
        first.thread().interrupt();
        assertEquals(outer.token(), second.result().get().token());
    }

    @Test
    void callLooksFurtherOutWhenItsLenderEnds() throws Exception {
        HeldLock outer = detached("a");
        HeldLock middle = borrow(outer);
        HeldLock inner = borrow(middle);
        var call = waiting(() -> borrow(middle));
        middle.close();
        assertThrows(LockHeldException.class, () -> tokenOf(TRY.inside(outer)));
        inner.close();
        assertEquals(outer.token(), call.result().get().token());
    }

    @Test
    void waitingCallHoldsNoMonitorThatWouldPinItsCarrier() throws Exception {
        HeldLock outer = detached("a");
        borrow(outer);
        waiting(() -> borrow(outer));
        assertEquals(List.of(0), Stream.of(ManagementFactory.getThreadMXBean().dumpAllThreads(true, false))
                .filter(thread -> THREAD_NAME.equals(thread.getThreadName()))
                .map(thread -> thread.getLockedMonitors().length).distinct().toList());
    }

    @Test
    void closingTheClientEndsTheWait() throws Exception {
        HeldLock outer = client.lock("a");
        borrow(outer);
        var call = waiting(() -> borrow(outer));
        Future<?> closing = inThread(() -> {
            client.close();
            return null;
        });
        assertFailsWith(ClientClosedException.class, call.result());
        outer.close();
        closing.get();
    }
}
