package lockd;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Each secret in these tests contains "s3cret". */
class SecretsTest extends Fixture {
    private static final String BASIC_AUTH =
            Base64.getEncoder().encodeToString("user:s3cret".getBytes(StandardCharsets.UTF_8));

    private static void assertNoSecret(Object shown) {
        StringWriter text = new StringWriter().append(shown.toString());
        if (shown instanceof Throwable error) {
            error.printStackTrace(new PrintWriter(text));
        }
        assertFalse(text.toString().contains("s3cret") || text.toString().contains(BASIC_AUTH), text::toString);
    }

    @ParameterizedTest
    @ValueSource(strings = {
        "LOCKD_ADDR=https://user:s3cret@", "LOCKD_ADDR=https://user:s3cret/x@localhost", "LOCKD_ADDR=lockd_s3cret",
        "LOCKD_ADDR=https://user:s3cret word@localhost", "LOCKD_ADDR=https://localhost?token=s3cret",
        "LOCKD_TOKEN=s3cret", "LOCKD_TOKEN=lockd_s3cret\nmore", "LOCKD_TOKEN_FILE=lockd_s3cret",
        "LOCKD_CACERT=s3cret", "LOCKD_CLIENT_KEY=s3cret", "LOCKD_CLUSTER_ID=lockd_s3cret",
    })
    void badSetting(String assignment) {
        Map<String, String> environment = new HashMap<>(Map.of("LOCKD_ADDR", "https://" + node.address()));
        environment.put(assignment.split("=", 2)[0], assignment.split("=", 2)[1]);
        assertNoSecret(assertThrows(IllegalArgumentException.class, builder(environment)::build));
    }

    @ParameterizedTest
    @ValueSource(ints = {200, 400, 502})
    void proxyThatRepeatsTheRequest(int status) throws Exception {
        for (String token : List.of("", "lockd_s3cret")) {
            LockdClientBuilder builder = builder(Map.of("LOCKD_TOKEN", token));
            try (LockdClient secured = builder.addresses("user:s3cret@" + node.address()).build()) {
                node.on("acquire", node::grant);
                HeldLock lock = secured.lock("a");
                for (String route : List.of("acquire", "release")) {
                    node.on(route, call -> {
                        if (node.calls(route).size() > 2) { // spares the test the rest of the retries
                            sleepMachine(Duration.ofSeconds(20));
                        }
                        return new FakeNode.Reply(status, call.toString());
                    });
                }
                List.of(builder, secured, lock, lock.leaseId()).forEach(SecretsTest::assertNoSecret);
                assertNoSecret(assertThrows(LockdException.class, () -> secured.tryLock("b")));
                log.clear();
                lock.close();
                await(() -> log.toString().contains("release default/a"));
                assertNoSecret(log);
            }
        }
    }

    @Test
    void lossAfterFailedKeepalives() throws Exception {
        node.on("keepalive", call -> new FakeNode.Reply(502, call.toString()));
        HeldLock lock = client.lock("a");
        sleepMachine(Duration.ofMinutes(30));
        await(() -> String.valueOf(lock.own.renewal.lastFailure).contains("502"));
        sleepMachine(Duration.ofMinutes(30));
        assertNoSecret(assertThrows(LockLostException.class, lock::close));
        assertNoSecret(log);
    }
}
