package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.logging.Logger;
import java.util.logging.SimpleFormatter;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;

/** A fake node and its client. Locks last for an hour, so only {@link #sleepMachine} makes them due or late. */
abstract class Fixture {
    static final String THREAD_NAME = "test";
    static final Duration HALF_TTL = Duration.ofMillis(FakeNode.TTL_MS / 2);

    private static final Logger LOGGER = Logger.getLogger("lockd");

    final List<String> log = new CopyOnWriteArrayList<>();
    FakeNode node;
    LockdClient client;

    private final AtomicLong sleptMs = new AtomicLong();

    @BeforeEach
    void start() throws IOException {
        LOGGER.setFilter(entry -> {
            log.add(new SimpleFormatter().format(entry));
            return false;
        });
        node = new FakeNode();
        client = builder(Map.of()).addresses(node.address()).build();
    }

    @AfterEach
    void stop() {
        Thread.interrupted();
        client.close();
        node.close();
    }

    LockdClientBuilder builder(Map<String, String> environment) {
        Clock clock = new Clock(System::nanoTime, () -> System.currentTimeMillis() + sleptMs.get(),
                () -> System.nanoTime() / 1_000_000 + sleptMs.get());
        return new LockdClientBuilder(environment, clock).ttl(Duration.ofMillis(FakeNode.TTL_MS));
    }

    /** Returns a builder whose clock moves only by {@link #sleepMachine}, so that a slow machine causes no copies. */
    LockdClientBuilder builderWithStoppedClock() {
        Clock clock = new Clock(() -> sleptMs.get() * 1_000_000, sleptMs::get, sleptMs::get);
        return new LockdClientBuilder(Map.of(), clock).ttl(Duration.ofMillis(FakeNode.TTL_MS));
    }

    void sleepMachine(Duration duration) {
        sleptMs.addAndGet(duration.toMillis());
    }

    /** Loses a lock before it returns, as the client's own threads would. */
    static void lose(HeldLock lock) {
        lock.own.lose("the test says so", true);
        lock.whyStopped();
    }

    /** The limit of each test ends a wait that is in vain. */
    static void await(BooleanSupplier condition) throws InterruptedException {
        while (!condition.getAsBoolean()) {
            Thread.sleep(5);
        }
    }

    /** Waits until a lock has been renewed after a sleep of {@link #HALF_TTL}. */
    static void awaitRenewal(HeldLock lock) throws InterruptedException {
        await(() -> lock.remaining().compareTo(HALF_TTL) > 0);
    }

    static void awaitInterrupt() throws InterruptedException {
        new CountDownLatch(1).await();
    }

    static <T> Future<T> inThread(Callable<T> work) {
        FutureTask<T> task = new FutureTask<>(work);
        Thread thread = new Thread(task, THREAD_NAME);
        thread.setDaemon(true);
        thread.start();
        return task;
    }

    /** Runs a task under a lock in another thread, and returns when the task is about to begin. */
    Future<Void> runInThread(String name, LockTask<RuntimeException> task) throws InterruptedException {
        CountDownLatch begun = new CountDownLatch(1);
        Future<Void> result = inThread(() -> client.lock(name).call(lock -> {
            begun.countDown();
            task.run(lock);
            return null;
        }));
        begun.await();
        return result;
    }

    static void assertFailsWith(Class<?> type, Future<?> result) {
        assertEquals(type, assertThrows(ExecutionException.class, result::get).getCause().getClass());
    }

    /** Runs a class in a JVM of its own, which must succeed. */
    static void runJvm(String... arguments) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path")));
        command.addAll(List.of(arguments));
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        try {
            int status = process.waitFor();
            assertEquals(0, status, new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8));
        } finally {
            process.destroyForcibly();
        }
    }
}
