package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;

class CloseTest extends Fixture {
    /** Returns the threads that have begun since, except those of the test, the node and the common pool. */
    private static List<Thread> threadsSince(Set<Thread> before) {
        return Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> !before.contains(thread) && !thread.getName().startsWith("ForkJoinPool"))
                .filter(thread -> !List.of(THREAD_NAME, FakeNode.THREAD_NAME).contains(thread.getName())).toList();
    }

    @Test
    void threadsAreFewDaemonsThatEndWithTheClient() throws Exception {
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        client.close();
        client = builder(Map.of()).addresses(node.address().replace("127.0.0.1", "localhost")).build();
        List<HeldLock> locks = new ArrayList<>();
        for (int i = 0; i < 200; i++) {
            locks.add(client.lock("lock-" + i));
            locks.get(i).onLoss(loss -> { });
        }
        sleepMachine(Duration.ofMinutes(30));
        await(() -> locks.stream().allMatch(lock -> lock.remaining().toMinutes() > 50));
        lose(locks.get(0));

        List<Thread> threads = threadsSince(before);
        assertTrue(threads.size() == 8 && threads.stream().allMatch(Thread::isDaemon), threads::toString);
        client.close();
        assertEquals(199, node.locks("release").size());
        await(() -> threadsSince(before).isEmpty());
    }

    @Test
    void endsWaitsAndRefusesCalls() throws Exception {
        node.on("acquire", call -> FakeNode.HANG);
        Future<HeldLock> wait = inThread(() -> client.lock("a"));
        await(() -> !node.calls.isEmpty());
        client.close();
        assertEquals(List.of("a"), node.locks("cancel"));
        assertFailsWith(ClientClosedException.class, wait);
        assertThrows(ClientClosedException.class, () -> client.lock("a"));
        assertThrows(ClientClosedException.class, () -> client.state("a"));
    }

    @Test
    void releasesTheLockOfAnotherThreadOnlyAfterItsTask() throws Exception {
        Semaphore mayEnd = new Semaphore(0);
        Future<Void> task = runInThread("busy", lock -> mayEnd.acquireUninterruptibly());
        inThread(() -> client.lock("detached", Options.defaults().detached())).get();
        Future<List<String>> releasedAtClose = inThread(() -> {
            client.close();
            return node.locks("release");
        });
        await(() -> !node.locks("release").isEmpty());
        assertEquals(List.of("detached"), node.locks("release"));
        mayEnd.release();
        assertEquals(List.of("detached", "busy"), releasedAtClose.get());
        assertFailsWith(LockLostException.class, task);
    }

    /** The monitor of Lending stops a call that has its grant from the cluster, but no HeldLock yet. */
    @Test
    void waitsForACallThatHasJustGotItsGrant() throws Exception {
        Options shared = Options.defaults().shared().reentrant();
        CompletableFuture<Void> mayGrant = new CompletableFuture<>();
        node.on("acquire", call -> {
            if ("b".equals(call.lock())) {
                mayGrant.join();
            }
            return node.grant(call);
        });
        CompletableFuture<HeldLock> opened = new CompletableFuture<>();
        inThread(() -> {
            opened.complete(client.lock("a", shared));
            return client.lockAll(List.of("a", "b"), shared);
        });
        HeldLock outer = opened.get();
        long callerId = outer.scope.user.getId();
        await(() -> node.locks("acquire").contains("b"));

        ThreadMXBean threads = ManagementFactory.getThreadMXBean();
        Thread closer = new Thread(client::close, THREAD_NAME);
        synchronized (outer.scope.session.lending) {
            mayGrant.complete(null);
            await(() -> threads.getThreadInfo(callerId).getLockOwnerId() == Thread.currentThread().getId());
            outer.close();
            closer.start();
            await(() -> closer.getState() == Thread.State.TIMED_WAITING || !closer.isAlive());
        }
        closer.join();
        assertEquals(List.of("a", "b"), node.locks("release"));
    }

    @Test
    void inAListenerDelaysNoOtherListener() throws Exception {
        Semaphore mayEnd = new Semaphore(0);
        Future<Void> task = runInThread("other", lock -> {
            lock.onLoss(loss -> mayEnd.release());
            mayEnd.acquireUninterruptibly();
        });
        HeldLock lock = client.lock("a", Options.defaults().detached());
        lock.onLoss(loss -> client.close());
        lose(lock);
        await(lock.scope.session.transport::isClosed);
        assertEquals(List.of("other"), node.locks("release"));
        assertFailsWith(LockLostException.class, task);
    }

    @Test
    void releasesTheLockOfAThreadThatEndsMeanwhile() throws Exception {
        Semaphore mayEnd = new Semaphore(0);
        inThread(() -> {
            client.lock("a");
            mayEnd.acquire();
            return null;
        });
        await(mayEnd::hasQueuedThreads);
        Thread closer = new Thread(client::close, THREAD_NAME);
        closer.start();
        await(() -> closer.getState() == Thread.State.TIMED_WAITING);
        mayEnd.release();
        closer.join();
        assertEquals(List.of("a"), node.locks("release"));
    }

    @Test
    void worksInATask() throws Exception {
        assertFailsWith(LockLostException.class, runInThread("a", lock -> client.close()));
        assertEquals(List.of("a"), node.locks("release"));
        assertEquals(List.of(), log);
    }

    @Test
    void worksInATaskWhileAnotherThreadCloses() throws Exception {
        Future<Void> task = runInThread("a", lock -> {
            try {
                awaitInterrupt();
            } finally {
                client.close();
            }
        });
        client.close();
        assertEquals(List.of("a"), node.locks("release"));
        assertFailsWith(LockLostException.class, task);
    }

    @Test
    void worksInAShutdownHook() throws Exception {
        runJvm(ProgramWithHook.class.getName(), node.address());
        assertEquals(Set.of("detached", "of-main", "busy"), Set.copyOf(node.locks("release")));
    }

    /** Returns from main while it has locks, so it exits only if the client's threads are daemons. */
    static final class ProgramWithHook {
        public static void main(String[] arguments) throws InterruptedException {
            LockdClient client = new LockdClientBuilder(Map.of(), new Clock()).addresses(arguments[0]).build();
            Runtime.getRuntime().addShutdownHook(new Thread(client::close));
            client.lock("detached", Options.defaults().detached());
            client.lock("of-main");
            CountDownLatch begun = new CountDownLatch(1);
            inThread(() -> client.lock("busy").call(lock -> {
                begun.countDown();
                awaitInterrupt();
                return null;
            }));
            begun.await();
        }
    }
}
