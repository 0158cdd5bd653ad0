package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;
import lockd.FakeNode.Reply;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Which connection a request takes. The node has one address, at a relay. */
class ConnectionsTest extends Fixture {
    /** Its renewal is due before idle connections are closed. */
    private static final Duration SHORT_TTL = Duration.ofMinutes(1);
    private static final Options DETACHED = Options.defaults().detached();

    private Relay relay;

    @BeforeEach
    void connectThroughRelay() throws IOException {
        relay = new Relay(node);
        client.close();
        client = builder(Map.of()).addresses(relay.address()).build();
    }

    @AfterEach
    void closeRelay() throws IOException {
        relay.isFull = false;
        client.close();
        relay.close();
    }

    /** Returns a lock of a client that has at least this many idle connections. */
    private HeldLock lockWithConnections(int count) throws Exception {
        CompletableFuture<Void> mayGrant = new CompletableFuture<>();
        node.on("acquire", call -> mayGrant.thenApply(none -> node.grant(call)).join());
        List<Future<HeldLock>> calls = IntStream.range(0, count)
                .mapToObj(i -> inThread(() -> client.lock("lock-" + i, DETACHED))).toList();
        await(() -> node.locks("acquire").size() == count);
        mayGrant.complete(null);
        for (Future<HeldLock> call : calls) {
            call.get().close();
        }
        return client.lock("a", Options.defaults().ttl(SHORT_TTL));
    }

    private long requestsAtSilentPipes(String route) {
        return relay.pipes.stream().filter(pipe -> pipe.isSilent && pipe.sent.indexOf(route) >= 0).count();
    }

    @Test
    void renewalAfterAnErrorUsesTheConnectionOfTheAcquire() throws Exception {
        HeldLock lock = client.lock("a");
        relay.isFull = true;
        node.on("keepalive", call -> node.calls("keepalive").size() == 1 ? new Reply(503, "") : FakeNode.renew(call));
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);
    }

    @ParameterizedTest
    @ValueSource(ints = {503, 200})
    void retriesOfARenewalTakeTheConnectionsInTurn(int status) throws Exception {
        HeldLock lock = lockWithConnections(2);
        Reply failure = new Reply(status, "{\"results\": [{\"code\": \"unavailable\"}]}");
        // Each connection fails once, and the newest failure then repeats for as long as it is chosen.
        AtomicReference<Relay.Pipe> broken = new AtomicReference<>();
        Set<Relay.Pipe> tried = ConcurrentHashMap.newKeySet();
        Map<Relay.Pipe, Integer> seen = new ConcurrentHashMap<>();
        node.on("keepalive", call -> {
            Relay.Pipe used = relay.pipes.stream().filter(pipe -> {
                int newest = pipe.sent.lastIndexOf("keepalive");
                return newest > Objects.requireNonNullElse(seen.put(pipe, newest), -1);
            }).findFirst().orElseThrow();
            if (tried.add(used)) {
                broken.set(used);
            }
            return used == broken.get() ? failure : FakeNode.renew(call);
        });
        relay.isFull = true;
        sleepMachine(SHORT_TTL.dividedBy(2));
        await(() -> node.calls("keepalive").size() > 1 && lock.own.renewal.lastFailure == null);
        assertTrue(tried.size() > 1);
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 30})
    void retryOfAHoldersCallLeavesTheConnectionThatHasFailed(int waitSeconds) throws Exception {
        lockWithConnections(2);
        node.on("acquire", call -> connectionsForB() < 2 ? new Reply(503, "") : node.grant(call));
        client.lock("b", Options.ofWait(Duration.ofSeconds(waitSeconds))).close();
        assertEquals(2, connectionsForB());
    }

    @Test
    void refusedWaitOfAHolderKeepsItsConnection() throws Exception {
        Transport transport = holdWithStoppedClock().scope.session.transport;
        node.on("refused", call -> FakeNode.problem(503, "unavailable"));
        for (int i = 0; i < 6; i++) {
            sendWait(transport, "/refused");
        }
        assertEquals(2, relay.pipes.size());
    }

    @Test
    void everyThirdErrorOfAGatewayReplacesAConnection() throws Exception {
        Transport transport = holdWithStoppedClock().scope.session.transport;
        node.on("refused", call -> new Reply(502, ""));
        for (int i = 0; i < 7; i++) {
            sendWait(transport, "/refused");
        }
        assertEquals(4, relay.pipes.size());
        await(() -> relay.pipes.stream().filter(pipe -> !pipe.isClosedByClient).count() == 2);
    }

    @Test
    void connectionOfAGrantIsFreeOnceItsCallerHasSeenIt() throws Exception {
        HeldLock lock = holdWithStoppedClock();
        lock.scope.session.renewer.remove(lock.own); // as after a release at another node
        sendWait(lock.scope.session.transport, "/release");
        assertEquals(1, relay.pipes.size());
    }

    private HeldLock holdWithStoppedClock() throws InterruptedException {
        client.close();
        client = builderWithStoppedClock().addresses(relay.address()).build();
        return client.lock("a");
    }

    private static void sendWait(Transport transport, String path) throws Exception {
        var request = new Request<>(path, "jobs", Map.of(), "{}", 30_000, Void.class, none -> true);
        transport.send(transport.nodes.current(), request, Clock.NEVER).get();
    }

    private long connectionsForB() {
        return relay.pipes.stream().filter(pipe -> pipe.sent.indexOf("acquire?lock=b") >= 0).count();
    }

    @Test
    void overdueResponseRenewsAndKeepsItsConnectionBesideSilentNewOnes() throws Exception {
        HeldLock lock = client.lock("a");
        relay.isFull = true;
        CompletableFuture<Void> mayRenew = new CompletableFuture<>();
        node.on("keepalive", call -> mayRenew.thenApply(none -> FakeNode.renew(call)).join());
        sleepMachine(HALF_TTL);
        await(() -> !node.calls("keepalive").isEmpty());
        for (int copies = 1; copies <= 3; copies++) { // the first request times out meanwhile
            int wanted = copies;
            sleepMachine(Duration.ofSeconds(1L << copies - 1));
            await(() -> requestsAtSilentPipes("keepalive") >= wanted);
        }
        sleepMachine(Duration.ofSeconds(11));
        await(() -> relay.pipes.stream().anyMatch(pipe -> pipe.isSilent && pipe.isClosedByClient));
        node.on("keepalive", call -> new Reply(503, ""));
        mayRenew.complete(null);
        awaitRenewal(lock);

        node.on("keepalive", FakeNode::renew);
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);
    }

    @Test
    void renewalFallsBackOnAConnectionThatIsInDoubt() throws Exception {
        lockWithConnections(2);
        relay.isFull = true;
        node.on("keepalive", call -> node.calls("keepalive").size() == 1 ? FakeNode.HANG : FakeNode.renew(call));
        sleepMachine(SHORT_TTL.dividedBy(2));
        await(() -> node.calls("keepalive").size() > 1);
        await(() -> requestsAtSilentPipes("keepalive") > 0); // it has tried a new connection too
    }

    @Test
    void secondRenewalAfterAPowerLossGetsANewConnection() throws Exception {
        lockWithConnections(16);
        relay.silenceAll();
        sleepMachine(SHORT_TTL.dividedBy(2));
        await(() -> !node.calls("keepalive").isEmpty());
        assertTrue(requestsAtSilentPipes("keepalive") <= 2); // on a slow machine, the second one has a copy
    }

    @Test
    void secondCopyOfACallAfterAPowerLossGetsANewConnection() throws Exception {
        lockWithConnections(16).close();
        relay.silenceAll();
        client.lock("after").close();
        assertEquals(1, requestsAtSilentPipes("lock=after"));
    }

    @Test
    void waitLeavesAConnectionToRenewalsAndClosesItsOwnWhenItIsCancelled() throws Exception {
        HeldLock lock = client.lock("a");
        relay.isFull = true;
        node.on("acquire", call -> FakeNode.HANG);
        Future<HeldLock> wait = inThread(() -> client.lock("b"));
        await(() -> requestsAtSilentPipes("lock=b") > 0);
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);

        relay.isFull = false;
        node.calls.clear();
        await(() -> node.locks("acquire").contains("b"));
        wait.cancel(true);
        await(() -> relay.pipes.stream().filter(pipe -> pipe.sent.indexOf("lock=b ") >= 0)
                .allMatch(pipe -> pipe.isClosedByClient));
    }

    @Test
    void idleConnectionThatThePeerHasClosedCostsNoRequest() throws Exception {
        HeldLock lock = client.lock("a");
        lock.close();
        relay.closeAll();
        await(() -> relay.pipes.stream().allMatch(pipe -> pipe.isClosedByClient));
        Transport transport = lock.scope.session.transport;
        var request = Request.renewal("/keepalive", Map.of(), Wire.Renewal.class, response -> true);
        assertNull(transport.send(transport.nodes.current(), request, Clock.NEVER).get().failure());
    }

    @Test
    void idleConnectionsAreClosedExceptThatOfAHolder() throws Exception {
        HeldLock lock = lockWithConnections(4);
        sleepMachine(Duration.ofMillis(Pool.MAX_IDLE_MS));
        Transport transport = lock.scope.session.transport;
        transport.calls.loop.execute(() -> { });
        await(() -> relay.pipes.stream().filter(pipe -> !pipe.isClosedByClient).count() == 1);
        relay.isFull = true;
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);
    }

    @Test
    void renewalsDoNotWaitForTheThreadOfTheCalls() throws Exception {
        HeldLock lock = client.lock("a");
        Semaphore handshake = new Semaphore(0);
        lock.scope.session.transport.calls.loop.execute(handshake::acquireUninterruptibly);
        await(handshake::hasQueuedThreads);
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);
        handshake.release();
    }

    @Test
    void crowdForFreeLocksSharesFewConnections() throws Exception {
        // A call leaves its gate after half of this limit, and on a slow machine the crowd may not be complete by then.
        Options patient = DETACHED.maxOutage(Duration.ofHours(1));
        Semaphore responses = new Semaphore(0);
        node.on("acquire", call -> {
            responses.acquireUninterruptibly();
            return node.grant(call);
        });
        List<Future<HeldLock>> calls = new ArrayList<>();
        for (int i = 0; i < 200; i++) {
            String name = "lock-" + i;
            calls.add(inThread(() -> client.lock(name, patient)));
        }
        await(() -> node.locks("acquire").size() >= 128 && threadsAtAGate() == 200 - 128);
        assertEquals(128, node.locks("acquire").size());
        responses.release(10_000);
        for (Future<HeldLock> call : calls) {
            call.get().close();
        }
    }

    private static long threadsAtAGate() {
        return Thread.getAllStackTraces().values().stream()
                .filter(stack -> List.of(stack).stream().anyMatch(frame -> "awaitSeat".equals(frame.getMethodName())))
                .count();
    }
}
