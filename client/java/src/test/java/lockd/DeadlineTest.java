package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

class DeadlineTest extends Fixture {
    private final Semaphore obstacle = new Semaphore(0);

    @AfterEach
    void removeObstacle() {
        obstacle.release(Integer.MAX_VALUE);
    }

    private Runnable blocking(CountDownLatch begun) {
        return () -> {
            begun.countDown();
            obstacle.acquireUninterruptibly();
        };
    }

    /** Checks that a lock is renewed, and that its task is interrupted when keepalives hang past the deadline. */
    private void checkRenewalAndLoss() throws Exception {
        CompletableFuture<HeldLock> held = new CompletableFuture<>();
        Future<Void> task = runInThread("a", lock -> {
            held.complete(lock);
            awaitInterrupt();
        });
        HeldLock lock = held.get();
        sleepMachine(Duration.ofMinutes(30));
        await(() -> lock.remaining().toMinutes() > 50);

        node.on("keepalive", call -> FakeNode.HANG);
        node.calls.clear();
        sleepMachine(Duration.ofMinutes(30));
        await(() -> !node.calls("keepalive").isEmpty());
        assertFalse(task.isDone());
        sleepMachine(Duration.ofMinutes(30));
        assertFailsWith(LockLostException.class, task);
    }

    @Test
    void holdsWhileRequestsHang() throws Exception {
        node.on("acquire", call -> "a".equals(call.lock()) ? node.grant(call) : FakeNode.HANG);
        for (int i = 0; i < 20; i++) {
            String name = "busy-" + i;
            inThread(() -> client.lock(name));
        }
        await(() -> node.locks("acquire").size() == 20);
        checkRenewalAndLoss();
    }

    @Test
    void holdsWhileTheCommonPoolIsExhausted() throws Exception {
        int workers = ForkJoinPool.getCommonPoolParallelism();
        assertTrue(workers > 1, "CompletableFuture does not use the common pool: see argLine in pom.xml");
        CountDownLatch begun = new CountDownLatch(workers);
        for (int i = 0; i < workers; i++) {
            ForkJoinPool.commonPool().execute(blocking(begun));
        }
        begun.await();
        client.lock("b").close();
        assertEquals(List.of("b"), node.locks("release"));
        checkRenewalAndLoss();
    }

    @Test
    void holdsWhileAListenerBlocks() throws Exception {
        CountDownLatch begun = new CountDownLatch(1);
        HeldLock other = client.lock("b");
        other.onLoss(loss -> blocking(begun).run());
        lose(other);
        begun.await();
        checkRenewalAndLoss();
    }

    @Test
    void firstCheckAfterASleepFails() throws Exception {
        HeldLock lock = client.lock("a");
        sleepMachine(Duration.ofHours(1));
        assertFalse(lock.isHeld());
        assertEquals(Duration.ZERO, lock.remaining());
        assertThrows(LockLostException.class, lock::check);
        assertThrows(LockLostException.class, lock::close);
    }

    @Test
    void failingListenerIsLoggedAndStopsNoOther() throws Exception {
        HeldLock lock = client.lock("a");
        CountDownLatch told = new CountDownLatch(2);
        lock.onLoss(loss -> {
            throw new IllegalStateException("a bug in a listener");
        });
        lock.onLoss(loss -> told.countDown());
        lose(lock);
        lock.onLoss(loss -> told.countDown());
        told.await();
        await(() -> log.toString().contains("a bug in a listener"));
    }
}
