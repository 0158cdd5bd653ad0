package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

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
    void callsThatDoNotAskForTheLostLockAcquire() throws Exception {
        HeldLock outer = client.lock("a");
        lose(outer);
        for (Options options : List.of(Options.defaults(), SHARED, REENTRANT.hold(Duration.ofSeconds(1)))) {
            assertNotEquals(outer.token(), tokenOf(options));
        }
        client.lock("b", REENTRANT).close();
    }

    @Test
    void newGrantInsideALostLockLends() throws Exception {
        lose(client.lock("a"));
        HeldLock again = client.lock("a");
        assertEquals(again.token(), tokenOf(REENTRANT));
    }

    @Test
    void callThatWaitsInTheLendersTaskFailsWithTheLossAndStaysInterrupted() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        node.on("acquire", call -> {
            lose(outer);
            return FakeNode.HANG;
        });
        assertThrows(LockLostException.class, () -> outer.run(lock -> {
            assertThrows(LockLostException.class, () -> client.lockAll(List.of("a", "b"), SHARED.reentrant()));
            assertTrue(Thread.currentThread().isInterrupted());
        }));
    }

    @Test
    void readerBehindAWriterFailsWhileItWaitsForItsOtherName() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        node.on("acquire", call -> {
            if (!"b".equals(call.lock())) {
                return FakeNode.problem(409, "lock_held");
            }
            lose(outer);
            return node.grant(call);
        });
        assertThrows(LockLostException.class, () -> client.lockAll(List.of("a", "b"), SHARED));
        assertEquals(List.of("b"), node.locks("release"));
    }

    @Test
    void callThatWaitsForItsOtherNameFailsAndReleasesThat() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        node.on("acquire", call -> {
            lose(outer);
            outer.closeInBackground();
            return node.grant(call);
        });
        assertThrows(LockLostException.class, () -> client.lockAll(List.of("a", "b"), SHARED.reentrant()));
        assertEquals(List.of("b"), node.locks("release"));
    }

    @Test
    void lossOutranksTheRefusalOfTheOtherName() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        node.on("acquire", call -> {
            lose(outer);
            return FakeNode.problem(409, "lock_held");
        });
        assertThrows(LockLostException.class, () -> client.lockAll(List.of("a", "b"), TRY.shared()));
    }
}
