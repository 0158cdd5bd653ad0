package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;

class SupersedeOrderTest extends Fixture {
    /** Otherwise the copy is granted after the outage, and the newer call waits for a holder that does not exist. */
    @Test
    void copyOfAnOlderCallEndsWithThatCall() throws Exception {
        Options options = Options.defaults().supersede().detached();
        FakeNode.Reply outage = FakeNode.problem(503, "unavailable");
        node.on("acquire", call -> outage);
        Future<HeldLock> older = inThread(() -> client.lock("a", options));
        await(() -> !node.calls.isEmpty());
        String olderKey = node.calls.get(0).key();
        Future<HeldLock> newer = inThread(() -> client.lock("a", options));
        await(() -> node.calls.stream().anyMatch(call -> call.body().contains("\"100ms\"")));

        node.on("acquire", call -> call.key().equals(olderKey) ? outage : node.grant(call));
        older.cancel(true);
        newer.get().close();
        assertEquals(olderKey, node.calls("cancel").get(0).key());
    }
}
