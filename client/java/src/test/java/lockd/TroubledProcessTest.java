package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** A holder in a process without memory, threads or carriers keeps its lock, or is told. */
class TroubledProcessTest extends Fixture {
    @Test
    void lossIsReportedWhileTheHeapIsFull() throws Exception {
        runJvm("-Xmx16m", "-XX:+UseSerialGC", FullHeap.class.getName(), node.address());
        assertEquals(List.of("later"), node.locks("release"));
    }

    @Test
    void holderNeedsNoNewThreadAndNoneOfTheApplication() throws Exception {
        runJvm("-Djdk.virtualThreadScheduler.parallelism=1", "-Djava.util.concurrent.ForkJoinPool.common.parallelism=1",
                "-XX:+UseSerialGC", BusyThreads.class.getName(), node.address().replace("127.0.0.1", "localhost"));
    }

    @Test
    void listenerThatRunsOutOfMemoryIsCalledAgainUntilTheLockIsClosed() throws Exception {
        HeldLock lock = client.lock("a");
        AtomicInteger calls = new AtomicInteger();
        CountDownLatch otherWasTold = new CountDownLatch(1);
        lock.onLoss(loss -> {
            throw new OutOfMemoryError("call " + calls.incrementAndGet() + (lock.scope.isOpen() ? "" : " is the last"));
        });
        lock.onLoss(loss -> otherWasTold.countDown());
        lose(lock);
        otherWasTold.await();
        await(() -> calls.get() > 2);
        assertThrows(LockLostException.class, lock::close);
        await(() -> log.toString().contains("is the last"));
    }

    @Test
    void taskIsInterruptedBeforeListenersAreCalled() throws Exception {
        CompletableFuture<Boolean> wasInterrupted = new CompletableFuture<>();
        Future<Void> task = runInThread("a", lock -> {
            Thread worker = Thread.currentThread();
            lock.onLoss(loss -> wasInterrupted.complete(worker.isInterrupted()));
            lock.own.lose("the test says so", true);
            while (!wasInterrupted.isDone()) {
                Thread.yield();
            }
        });
        assertTrue(wasInterrupted.get());
        assertFailsWith(LockLostException.class, task);
    }

    @Test
    void renewalsAndTimersContinueAfterErrors() throws Exception {
        HeldLock lock = client.lock("a");
        Session session = lock.scope.session;
        Semaphore retried = new Semaphore(0);
        List<Executor> threads = List.of(session.threads.timers::execute, session.transport.renewals.loop::execute);
        for (Executor thread : threads) {
            AtomicInteger runs = new AtomicInteger();
            thread.execute(() -> {
                Thread.currentThread().interrupt();
                throw new StackOverflowError();
            });
            thread.execute(() -> {
                if (runs.incrementAndGet() == 1) {
                    throw new OutOfMemoryError();
                }
                retried.release();
            });
        }
        retried.acquire(2);
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);
    }

    @Test
    void allClassesWithStaticStateArePreloaded() throws Exception {
        Path classes = Path.of(Preloading.class.getResource("Preloading.class").toURI()).getParent();
        try (Stream<Path> files = Files.list(classes)) {
            List<String> hosts = files.filter(TroubledProcessTest::hasStaticInitializer)
                    .map(file -> file.getFileName().toString().replaceFirst("[$.].*", "")).distinct().sorted().toList();
            assertEquals(hosts, Preloading.CLASSES.stream().map(Class::getSimpleName).sorted().toList());
        }
    }

    private static boolean hasStaticInitializer(Path file) {
        try {
            return Files.readString(file, StandardCharsets.ISO_8859_1).contains("<clinit>");
        } catch (IOException e) {
            throw new AssertionError(e);
        }
    }

    /** Fills the heap to its last byte, and frees it only when it has been told of the loss, and has closed a lock. */
    static final class FullHeap extends Fixture {
        private volatile Object[] ballast;
        private volatile boolean wasListenerCalled;

        public static void main(String[] arguments) throws Exception {
            new FullHeap().hold(arguments[0]);
        }

        private void hold(String address) throws Exception {
            client = builder(Map.of()).addresses(address).build();
            HeldLock closed = client.lock("closed", Options.defaults().detached());
            assertThrows(LockLostException.class, () -> client.lock("a").run(lock -> {
                lock.onLoss(loss -> wasListenerCalled = true);
                Duration twoTtls = HALF_TTL.multipliedBy(4);
                isTold();
                fillHeap();
                closeWithoutMemory(closed);
                sleepMachine(twoTtls);
                while (!isTold()) {
                    fillHeap();
                }
                ballast = null;
            }));
            assertFalse(closed.own.isInUse(), "a lock that was closed without memory would still be renewed");
            endLostTaskWithoutMemory();
            client.lock("later").run(lock -> {
                sleepMachine(HALF_TTL);
                awaitRenewal(lock);
            });
        }

        /** Which error ends the call depends on the memory that other threads happen to free. */
        private void endLostTaskWithoutMemory() throws InterruptedException {
            HeldLock lost = client.lock("lost");
            Throwable thrown = null;
            try {
                lost.run(lock -> {
                    sleepMachine(HALF_TTL.multipliedBy(4));
                    assertFalse(lock.isHeld());
                    fillHeap();
                });
            } catch (Throwable e) {
                thrown = e;
            }
            ballast = null;
            assertNotNull(thrown, "a task that has lost its lock has succeeded");
            assertFalse(thrown instanceof AssertionError, thrown.toString());
            assertFalse(lost.own.isInUse(), "the lock is still in use");
            assertFalse(Thread.interrupted(), "the interrupt has outlived the task");
        }

        private boolean isTold() {
            sleepMachine(Duration.ZERO); // its first call needs memory
            return Thread.currentThread().isInterrupted() && wasListenerCalled;
        }

        private void closeWithoutMemory(HeldLock lock) {
            try {
                lock.close();
            } catch (OutOfMemoryError | InternalError e) {
                return;
            }
            throw new AssertionError("the heap is not full");
        }

        private void fillHeap() {
            int size = 1 << 16;
            while (size > 0) {
                try {
                    Object[] more = new Object[size];
                    more[0] = ballast;
                    ballast = more;
                } catch (OutOfMemoryError e) {
                    size /= 16;
                }
            }
        }
    }

    /** Occupies the common pool, and from Java 21 the only carrier. It then counts the threads that are started. */
    static final class BusyThreads extends Fixture {
        private static volatile boolean isSpinning;

        public static void main(String[] arguments) throws Exception {
            new BusyThreads().hold(arguments[0]);
        }

        private void hold(String address) throws Exception {
            ForkJoinPool.commonPool().execute(new Semaphore(0)::acquireUninterruptibly);
            if (Runtime.version().feature() >= 21) {
                Thread.class.getMethod("startVirtualThread", Runnable.class).invoke(null, (Runnable) BusyThreads::spin);
                await(() -> isSpinning);
            }
            client = builder(Map.of()).addresses(address).build();
            long started = ManagementFactory.getThreadMXBean().getTotalStartedThreadCount();
            Semaphore told = new Semaphore(0);
            assertThrows(LockLostException.class, () -> client.lock("a").run(lock -> {
                lock.onLoss(loss -> told.release());
                sleepMachine(HALF_TTL);
                awaitRenewal(lock);
                sleepMachine(HALF_TTL.multipliedBy(4));
                awaitInterrupt();
            }));
            told.acquire();
            client.lock("later").close();
            assertEquals(started, ManagementFactory.getThreadMXBean().getTotalStartedThreadCount());
        }

        private static void spin() {
            while (true) {
                isSpinning = true;
            }
        }
    }
}
