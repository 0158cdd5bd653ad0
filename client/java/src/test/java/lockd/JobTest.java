package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class JobTest extends Fixture {
    private static final JobOptions OPTIONS = JobOptions.ofHold(Duration.ofMinutes(1));

    @Test
    void refusalWithoutAVerdictNamesTheHeader() {
        node.on("acquire", call -> FakeNode.problem(409, "lock_held"));
        LockdException error = assertThrows(LockdException.class, () -> client.runJob("a", OPTIONS, lock -> fail()));
        assertEquals("no_verdict", error.code());
        assertTrue(error.getMessage().contains("Lockd-Job"), error::getMessage);
    }

    @Test
    void checkedExceptionReachesTheCallerAndOnlyItsClassTheNode() {
        IOException failure = new IOException("a password");
        assertSame(failure, assertThrows(IOException.class, () -> client.runJob("a", OPTIONS, lock -> {
            throw failure;
        })));
        Wire.Release release = Wire.JSON.fromJson(node.calls("release").get(0).body(), Wire.Release.class);
        assertEquals(1, release.exitStatus());
        assertEquals("java.io.IOException", release.reason());
    }

    @Test
    void releaseInTheTaskRecordsNoSuccess() {
        assertThrows(LockLostException.class, () -> client.runJob("a", OPTIONS, HeldLock::close));
        assertThrows(LockLostException.class, () -> client.runJob("b", OPTIONS, lock -> client.close()));
        assertEquals(List.of("a", "b"), node.locks("release"));
        node.calls("release").forEach(
                call -> assertEquals(1, Wire.JSON.fromJson(call.body(), Wire.Release.class).exitStatus()));
    }

    @ParameterizedTest
    @CsvSource({"acquire, lock", "release, release"})
    void outageCausesAWarning(String route, String action) throws Exception {
        AtomicBoolean isDown = new AtomicBoolean(true);
        node.on(route, call -> isDown.get() ? FakeNode.problem(503, "unavailable") : node.grant(call));
        Future<Boolean> job = inThread(() -> client.runJob("a", JobOptions.ofHold(Duration.ofHours(1)), lock -> { }));
        await(() -> !node.calls(route).isEmpty());
        sleepMachine(Duration.ofSeconds(10));
        await(() -> log.toString().contains("still trying to " + action + " default/a"));
        isDown.set(false);
        assertTrue(job.get());
    }
}
