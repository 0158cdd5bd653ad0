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
