package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** A shared call inside the same shared lock needs no option. Behind a queued writer, it would wait for itself. */
class NestedReaderTest extends NestedFixture {
    private static final Options TRY_SHARED = SHARED.waitFor(Duration.ZERO);

    @Test
    void hasItsOwnGrantWhileNoWriterWaits() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        assertNotEquals(outer.token(), tokenOf(SHARED));
    }

    @Test
    void borrowsBehindAWriterWithoutAWaitOrAWarning() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        queueWriter();
        assertEquals(outer.token(), tokenOf(SHARED));
        assertEquals(outer.token(), tokenOf(TRY_SHARED));
        assertEquals(List.of(), node.locks("release"));
        assertEquals(List.of(), log);
    }

    @Test
    void detachedReadersBorrowTogether() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        queueWriter();
        assertEquals(outer.token(), client.lock("a", TRY_SHARED.detached()).token());
        assertEquals(outer.token(), client.lock("a", TRY_SHARED.detached()).token());
    }

    @Test
    void borrowerThatOutlivesItsLenderKeepsTheLockAndLendsIt() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        queueWriter();
        HeldLock inner = client.lock("a", SHARED);
        outer.close();
        sleepMachine(HALF_TTL);
        awaitRenewal(inner);
        assertEquals(outer.token(), tokenOf(TRY_SHARED));
        assertEquals(List.of(), node.locks("release"));
        inner.close();
        assertEquals(List.of("a"), node.locks("release"));
        assertThrows(LockHeldException.class, () -> tokenOf(TRY_SHARED));
    }

    @Test
    void borrowerSharesTheLossAfterItsLenderHasEnded() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        queueWriter();
        HeldLock inner = client.lock("a", SHARED);
        outer.close();
        lose(outer);
        assertFalse(inner.isHeld());
        assertThrows(LockLostException.class, inner::close);
    }

    @Test
    void furtherLockIsAcquiredAndReleasedByItself() throws Exception {
        HeldLock outer = client.lock("a", SHARED);
        queueWriter();
        try (HeldLock both = client.lockAll(List.of("b", "a"), SHARED)) {
            assertEquals(List.of(outer.token() + 1, outer.token()), both.tokens());
        }
        assertEquals(List.of("b"), node.locks("release"));
    }

    @Test
    void otherThreadsClientsAndMinimumHoldsDoNotBorrow() throws Exception {
        client.lock("a", SHARED);
        queueWriter();
        assertFailsWith(LockHeldException.class, inThread(() -> tokenOf(TRY_SHARED)));
        assertThrows(LockHeldException.class, () -> tokenOf(TRY_SHARED.hold(Duration.ofSeconds(1))));
        try (LockdClient other = builder(Map.of()).addresses(node.address()).build()) {
            assertThrows(LockHeldException.class, () -> other.lock("a", TRY_SHARED));
        }
    }

    @Test
    void exclusiveLockIsNotLent() throws Exception {
        client.lock("a");
        queueWriter();
        assertThrows(LockHeldException.class, () -> tokenOf(TRY_SHARED));
    }
}
