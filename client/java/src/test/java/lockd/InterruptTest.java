package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class InterruptTest extends Fixture {
    private static boolean isInterrupted() {
        return Thread.currentThread().isInterrupted();
    }

    private LockLostException assertLoses(String name, LockTask<RuntimeException> task) {
        return assertThrows(LockLostException.class, () -> client.lock(name).run(task));
    }

    @Test
    void lossInterruptsTheTask() {
        LockLostException loss = assertLoses("a", lock -> {
            lose(lock);
            awaitInterrupt();
        });
        assertInstanceOf(InterruptedException.class, loss.getCause());
        assertFalse(isInterrupted());
    }

    @Test
    void interruptThatTheTaskIgnoresEndsWithIt() {
        assertLoses("a", lock -> {
            lose(lock);
            assertTrue(isInterrupted());
        });
        assertFalse(isInterrupted());
    }

    @Test
    void lossAtTheEndOfTheTaskLeavesNoInterrupt() throws Exception {
        for (int i = 0; i < 100; i++) {
            HeldLock lock = client.lock("a");
            Future<?> loss = inThread(() -> {
                lose(lock);
                return null;
            });
            try {
                lock.run(held -> Thread.yield());
            } catch (LockLostException e) {
                assertFalse(lock.isHeld());
            }
            loss.get();
            assertFalse(isInterrupted());
        }
    }

    @Test
    void lossWithoutATaskInterruptsNobody() throws Exception {
        lose(client.lock("a"));
        assertFalse(isInterrupted());
    }

    @Test
    void lossOfTheInnerLockSparesTheOuterTask() throws Exception {
        client.lock("outer").run(outer -> {
            assertLoses("inner", Fixture::lose);
            assertFalse(isInterrupted());
        });
    }

    @ParameterizedTest
    @ValueSource(strings = {"outer", "outer inner", "inner outer"})
    void lossOfTheOuterLockReachesBothTasks(String losses) {
        assertLoses("outer", outer -> {
            assertThrows(Exception.class, () -> client.lock("inner").run(inner -> {
                List.of(losses.split(" ")).forEach(name -> lose("outer".equals(name) ? outer : inner));
                awaitInterrupt();
            }));
            assertTrue(isInterrupted());
        });
        assertFalse(isInterrupted());
    }

    @Test
    void interruptFromElsewhereEndsTheTaskAndReleases() {
        assertThrows(InterruptedException.class, () -> client.lock("a").run(lock -> {
            Thread.currentThread().interrupt();
            awaitInterrupt();
        }));
        assertEquals(List.of("a"), node.locks("release"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void interruptFromElsewhereOutlivesALoss(boolean doesTaskBlock) {
        assertLoses("a", lock -> {
            Thread.currentThread().interrupt();
            lose(lock);
            if (doesTaskBlock) {
                awaitInterrupt();
            }
        });
        assertTrue(isInterrupted());
    }

    @Test
    void interruptedWaitWithdrawsItsKey() throws Exception {
        Thread waiter = Thread.currentThread();
        node.on("acquire", call -> FakeNode.HANG);
        inThread(() -> {
            await(() -> !node.calls.isEmpty());
            waiter.interrupt();
            return null;
        });
        assertThrows(InterruptedException.class, () -> client.lock("a"));
        assertFalse(isInterrupted());
        await(() -> !node.calls("cancel").isEmpty());
        assertEquals(node.calls("acquire").get(0).key(), node.calls("cancel").get(0).key());
    }

    @Test
    void interruptedThreadSendsNoAcquire() {
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> client.tryLock("a"));
        assertEquals(List.of(), node.calls);
    }

    @Test
    void interruptedThreadReleasesAndStaysInterrupted() throws Exception {
        HeldLock lock = client.lock("a");
        Thread.currentThread().interrupt();
        lock.close();
        assertTrue(isInterrupted());
        assertEquals(List.of("a"), node.locks("release"));
    }
}
