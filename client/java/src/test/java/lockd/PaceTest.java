package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class PaceTest extends Fixture {
    /** A request is the time at which it was sent, the time that it took, and its status or "silent". */
    @ParameterizedTest(name = "{0}")
    @CsvSource({
        "no request,           '',                          0,     1000, 3000",
        "prompt,               1000 250 200,                2000,  1000, 3000",
        "somewhat slow,        1000 300 409,                2000,  1200, 3600",
        "very slow,            1000 2000 200,               3000,  3000, 6000",
        "slow long ago,        1000 2000 200,               18000, 1000, 3000",
        "one prompt response,  1000 2000 200;4000 0 200,    4000,  3000, 6000",
        "prompt again,         1000 2000 200;6000 0 200,    6000,  1000, 3000",
        "all nodes are silent, 1000 3000 silent,            4000,  3000, 6000",
        "one node is silent,   2000 0 200;1000 3000 silent, 4000,  1000, 3000",
        "an election,          1000 2000 503,               3000,  1000, 3000",
    })
    void limitsFollowTheResponses(String name, String requests, long now, long hedgeMs, long timeoutMs) {
        Pace pace = new Pace();
        for (String request : requests.isEmpty() ? new String[0] : requests.split(";")) {
            String[] parts = request.split(" ");
            long sentAt = Long.parseLong(parts[0]);
            long endedAt = sentAt + Long.parseLong(parts[1]);
            if ("silent".equals(parts[2])) {
                pace.noteSilence(sentAt, endedAt);
            } else {
                pace.noteResponse(sentAt, endedAt, Integer.parseInt(parts[2]));
            }
        }
        assertEquals(List.of(hedgeMs, timeoutMs),
                List.of(pace.stretch(Attempts.HEDGE_DELAY_MS, now), pace.stretch(Attempts.TIMEOUT_MS, now)));
    }

    @ParameterizedTest(name = "{0}")
    @CsvSource({"call, true", "wait, false", "renewal, false", "broken, false"})
    void onlyResponsesToCallsThatDoNotWaitCount(String kind, boolean isSlow) throws Exception {
        Transport transport = connect(node.address());
        node.on("read", call -> {
            sleepMachine(Duration.ofSeconds(2));
            return "broken".equals(kind) ? FakeNode.DROP : new FakeNode.Reply(204, "");
        });
        read(transport, "renewal".equals(kind) ? null : "default", "wait".equals(kind) ? 5000 : 0).get();
        assertEquals(isSlow, transport.pace.isSlow(transport.clock.now()));
    }

    @Test
    void startOfTheClientIsNotTheClustersPace() throws Exception {
        client.close();
        client = builderWithStoppedClock().addresses(node.address()).build();
        node.on("acquire", call -> {
            sleepMachine(Duration.ofMillis(900));
            return node.grant(call);
        });
        try (HeldLock lock = client.lock("a", Options.ofWait(Duration.ZERO))) {
            assertFalse(lock.scope.session.transport.pace.isSlow(lock.scope.session.clock.now()));
        }
    }

    @Test
    void slowClusterStretchesTheLimitsOfCallsButNotThoseOfRenewals() throws Exception {
        Transport transport = connect(node.address());
        makeSlow(transport);
        assertEquals(List.of(3000L, 6000L), limitsOf(transport, request("default", 0)));
        assertEquals(List.of(1000L, 6000L), limitsOf(transport, request("default", 5000)));
        assertEquals(List.of(1000L, 3000L), limitsOf(transport, request(null, 0)));
    }

    @Test
    void overtakenRequestCondemnsNoConnectionOfASlowClusterButATimeoutDoes() throws Exception {
        try (Relay relay = new Relay(node)) {
            Transport transport = connect(relay.address());
            CompletableFuture<FakeNode.Reply> reply = new CompletableFuture<>();
            node.on("read", call -> reply.join());
            var crowd = List.of(read(transport), read(transport), read(transport));
            await(() -> node.calls("read").size() == 3);
            reply.complete(new FakeNode.Reply(204, ""));
            crowd.forEach(CompletableFuture::join);
            makeSlow(transport);

            node.on("read", call -> FakeNode.HANG);
            var overtaken = read(transport);
            await(() -> node.calls("read").size() == 4);
            sleepMachine(Duration.ofSeconds(3));
            overtaken.cancel(true);
            var silent = read(transport);
            await(() -> node.calls("read").size() == 5);
            assertEquals(3, relay.pipes.size());

            sleepMachine(Duration.ofSeconds(10));
            assertEquals(Failure.Kind.SILENT, silent.get().failure().kind());
            assertTrue(transport.pace.isSlow(transport.clock.now()));
            read(transport);
            await(() -> node.calls("read").size() == 6);
            assertEquals(4, relay.pipes.size());
        }
    }

    private Transport connect(String address) throws InterruptedException {
        client.close();
        client = builderWithStoppedClock().addresses(address).build();
        try (HeldLock lock = client.lock("a")) {
            return lock.scope.session.transport;
        }
    }

    private void makeSlow(Transport transport) {
        long sentAt = transport.clock.now();
        sleepMachine(Duration.ofSeconds(2));
        transport.pace.noteResponse(sentAt, transport.clock.now(), 200);
    }

    private static CompletableFuture<Response<Void>> read(Transport transport) {
        return read(transport, "default", 0);
    }

    private static CompletableFuture<Response<Void>> read(Transport transport, String namespace, long waitMs) {
        return transport.send(transport.nodes.current(), request(namespace, waitMs), 10_000);
    }

    private static Request<Void> request(String namespace, long waitMs) {
        return new Request<>("/read", namespace, Map.of(), null, waitMs, Void.class, none -> true);
    }

    private static List<Long> limitsOf(Transport transport, Request<Void> request) {
        Attempts<Void> attempts = new Attempts<>(transport);
        return List.of(attempts.hedgeDelayMs(request), attempts.timeoutMs(request));
    }
}
