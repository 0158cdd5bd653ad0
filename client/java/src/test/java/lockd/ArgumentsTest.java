package lockd;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class ArgumentsTest extends Fixture {
    private static final Options OPTIONS = Options.defaults();
    private static final JobOptions JOB = JobOptions.ofHold(Duration.ofHours(1));

    private void assertRefused(Class<? extends Exception> type, Executable... calls) {
        assertAll(IntStream.range(0, calls.length).mapToObj(i -> () -> assertThrows(type, calls[i], "call " + i)));
        assertEquals(List.of(), node.calls);
    }

    @Test
    void badNames() {
        Stream.of("", "jobs/", "/a", "jobs/.", "jobs/..", "my jobs/a", "-/a", "a\nb", "a\ud800", "\u00e9".repeat(257))
                .forEach(name -> assertRefused(IllegalArgumentException.class,
                        () -> client.lock(name),
                        () -> client.state(name),
                        () -> client.watch(name, state -> { }),
                        () -> client.lead(name, lock -> { }),
                        () -> client.runJob(name, JOB, lock -> { })));
    }

    @Test
    void badOptions() {
        assertRefused(IllegalArgumentException.class,
                () -> Options.ofWait(Duration.ofNanos(-1)),
                () -> OPTIONS.ttl(Duration.ofMillis(999)),
                () -> OPTIONS.ttl(Duration.ofHours(25)),
                () -> OPTIONS.hold(Duration.ZERO),
                () -> OPTIONS.maxOutage(Duration.ZERO),
                () -> OPTIONS.semaphore(0),
                () -> OPTIONS.pool(List.of("a,b")),
                () -> OPTIONS.permits(0),
                () -> OPTIONS.rank(0),
                () -> OPTIONS.shared().semaphore(2),
                () -> OPTIONS.pool(List.of("a", "a")),
                () -> OPTIONS.owner("a".repeat(257)),
                () -> OPTIONS.metadata(Map.of("a", "b".repeat(4096))),
                () -> JobOptions.ofHold(Duration.ofHours(25)),
                () -> JOB.overdueAfter(Duration.ZERO));
    }

    @Test
    void badCombinations() {
        assertRefused(IllegalArgumentException.class,
                () -> client.lock("a", OPTIONS.slots()),
                () -> client.lock("a", OPTIONS.semaphore(2).permits(3)),
                () -> client.lockAll(List.of(), OPTIONS),
                () -> client.lockAll(List.of("a", "default/a"), OPTIONS),
                () -> client.lockAll(IntStream.range(0, 65).mapToObj(i -> "a" + i).toList(), OPTIONS),
                () -> client.lockAll(List.of("a", "b"), OPTIONS.supersede()),
                () -> client.lockAny(List.of("x/a", "y/a"), OPTIONS),
                () -> client.lockAny(List.of("a", "b"), OPTIONS.shared()),
                () -> client.lead("a", Options.ofWait(Duration.ofSeconds(1)), lock -> { }));
    }

    @Test
    void nulls() {
        assertRefused(NullPointerException.class,
                () -> client.lock(null),
                () -> client.lock("a", null),
                () -> client.lock("a", OPTIONS.metadata(Collections.singletonMap("a", null))),
                () -> client.runJob("a", JOB, null),
                () -> client.lead("a", null),
                () -> client.watch("a", null),
                () -> new LockdException(null, "message"),
                () -> new LockdException("code", null),
                () -> new LockHeldException(null, List.of()),
                () -> new LockHeldException("message", null),
                () -> new LockLostException(null),
                () -> new JobBlockedException(null),
                () -> new SupersededException(null));
    }

    @Test
    void endlessDurationsDoNotOverflow() throws Exception {
        Duration forever = ChronoUnit.FOREVER.getDuration();
        client.lock("a", Options.ofWait(forever).maxOutage(forever)).close();
        assertEquals(List.of("a"), node.locks("release"));
    }

    @Test
    void startOfTheClientIsNoOutage() throws InterruptedException {
        try (HeldLock lock = client.lock("a", Options.ofWait(Duration.ZERO).maxOutage(Duration.ofMillis(2)))) {
            assertTrue(lock.isHeld());
        }
    }

    @Test
    void waitKeepsTheOptionsBeforeIt() {
        assertEquals(Mode.SHARED, OPTIONS.shared().waitFor(Duration.ZERO).terms.mode);
    }
}
