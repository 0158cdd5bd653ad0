package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;

class ConnectionsTest extends Fixture {
    @Test
    void silenceReplacesIdleConnectionsAlsoWhileAWaitKeepsAnEarlierPool() throws Exception {
        SSLContext tls = SSLContext.getDefault();
        Connections connections = client.lock("a").scope.session.transport.nodes.current().renewals;
        for (long now = 0; now < 3000; now += 1000) {
            Connections.Pool pool = connections.take(tls, now);
            connections.take(tls, now);
            connections.giveBack(pool, true);
            connections.giveBack(pool, true);
            assertSame(pool, connections.take(tls, now)); // it gets no response
            Connections.Pool next = connections.take(tls, now + 1000);
            assertNotSame(pool, next);
            connections.giveBack(next, true);
        }
    }

    @Test
    void crowdForFreeLocksSharesFewConnections() throws Exception {
        Semaphore responses = new Semaphore(0);
        node.on("acquire", call -> {
            responses.acquireUninterruptibly();
            return node.grant(call);
        });
        List<Future<HeldLock>> calls = new ArrayList<>();
        for (int i = 0; i < 200; i++) {
            String name = "lock-" + i;
            calls.add(inThread(() -> client.lock(name, Options.defaults().detached())));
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
