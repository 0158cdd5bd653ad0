package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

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
    void lossAfterANormalEndDoesNotCount() throws Exception {
        HeldLock outer = detached("a");
        borrow(outer);
        outer.close();
        lose(outer);
        assertNotEquals(outer.token(), tokenOf(REENTRANT.inside(outer)));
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
