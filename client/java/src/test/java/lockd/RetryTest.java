package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** After a connection has closed without a response, the client retries. */
class RetryTest extends Fixture {
    @BeforeEach
    void dropFirstRequests() {
        node.on("acquire", call -> node.calls("acquire").size() == 1 ? FakeNode.DROP : node.grant(call));
        node.on("release", call -> node.calls("release").size() == 1 ? FakeNode.DROP : new FakeNode.Reply(200, "{}"));
    }

    private void assertRepeatedUnchanged(String route) {
        List<FakeNode.Call> calls = node.calls(route);
        assertTrue(calls.size() > 1, calls::toString);
        assertEquals(Set.of(calls.get(0)), Set.copyOf(calls));
        assertNotNull(calls.get(0).key());
    }

    @Test
    void retryKeepsTheKey() throws Exception {
        client.lock("a").close();
        assertRepeatedUnchanged("acquire");
        assertRepeatedUnchanged("release");
    }
}
