package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import lockd.Identity.Kind;
import lockd.Settings.Setting;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The JVM has a proxy, which alone knows the node's name. */
class ProxyTest extends Fixture {
    private static final String NAME = "lockd.example";

    private final ProxySelector original = ProxySelector.getDefault();
    private Relay proxy;

    @TempDir
    Path directory;

    @AfterEach
    void removeProxy() throws IOException {
        ProxySelector.setDefault(original);
        proxy.close();
    }

    private void connect(LockdClientBuilder builder) throws IOException {
        proxy = new Relay(node);
        ProxySelector.setDefault(ProxySelector.of(InetSocketAddress.createUnresolved("127.0.0.1", proxy.port())));
        client.close();
        client = builder.build();
    }

    private void connectWithTls(String certifiedName) throws Exception {
        Identity identity = new Identity("node", Kind.EC, certifiedName);
        Path pem = Files.writeString(directory.resolve("identity"), identity.certificate + identity.pkcs8());
        Setting own = new Setting(pem.toString(), "own");
        node.close();
        node = FakeNode.withTls(new TlsFiles(own, own, own).get());
        connect(builder(Map.of()).addresses("https://" + NAME).caFile(pem).clientCertificate(pem, pem).token("s3cret"));
    }

    /** Returns the warning of a call that keeps failing. */
    private String outageWarning() throws InterruptedException {
        inThread(() -> client.lock("a"));
        await(() -> {
            sleepMachine(Duration.ofMillis(100));
            return log.toString().contains("through the JVM's proxy " + proxy.address());
        });
        return log.toString();
    }

    @Test
    void plainRequestHasTheWholeUrl() throws Exception {
        connect(builder(Map.of()).addresses(NAME + ":8080"));
        client.lock("a").close();
        assertTrue(proxy.pipes.get(0).sent.toString().startsWith("POST http://lockd.example:8080/v1/"));
    }

    @Test
    void laterDefaultSelectorMovesNoRenewal() throws Exception {
        connect(builder(Map.of()).addresses(node.address()));
        node.closesConnections = true;
        HeldLock lock = client.lock("a");
        ProxySelector.setDefault(ProxySelector.of(null));
        sleepMachine(HALF_TTL);
        awaitRenewal(lock);
        assertTrue(proxy.pipes.stream().anyMatch(pipe -> pipe.sent.indexOf("keepalive") >= 0));
        lock.close();
    }

    /** The selector stands for DNS, because one lookup queries both. */
    @Test
    void firstCallAfterAChangeOfTheRouteTakesTheNewOne() throws Exception {
        proxy = new Relay(node);
        AtomicReference<Proxy> choice = new AtomicReference<>(Proxy.NO_PROXY);
        ProxySelector.setDefault(new ProxySelector() {
            @Override
            public List<Proxy> select(URI uri) {
                return List.of(choice.get());
            }

            @Override
            public void connectFailed(URI uri, SocketAddress address, IOException error) {
                throw new AssertionError(error);
            }
        });
        client.close();
        client = builderWithStoppedClock().addresses(node.address()).build();
        client.lock("a").close();
        choice.set(new Proxy(Proxy.Type.HTTP, new InetSocketAddress("127.0.0.1", proxy.port())));
        sleepMachine(Duration.ofSeconds(5));
        client.lock("b").close();
        assertTrue(proxy.pipes.stream().anyMatch(pipe -> pipe.sent.indexOf("acquire?lock=b") >= 0));
    }

    @Test
    void refusalNamesTheProxy() throws Exception {
        connect(builder(Map.of()).addresses(NAME));
        node.on("acquire", call -> new FakeNode.Reply(403, "no such host"));
        assertEquals("lock default/a: lockd.example: status 403, not from a lockd node (through the JVM's proxy "
                + proxy.address() + "; to connect directly, add the node's host without its port to the property "
                + "http.nonProxyHosts, where hosts are separated by |)",
                assertThrows(LockdException.class, () -> client.lock("a")).getMessage());
    }

    @Test
    void tunnelShowsOnlyTheName() throws Exception {
        connectWithTls(NAME);
        proxy.pieceBytes = 7;
        client.lock("a").close();
        String[] headAndTls = proxy.pipes.get(0).sent.toString().split("\r\n\r\n", 2);
        assertTrue(headAndTls[0].startsWith("CONNECT lockd.example:443 HTTP/1.1\r\n"), headAndTls[0]);
        assertTrue(headAndTls[1].contains(NAME), "the handshake has no server name");
        assertFalse(proxy.pipes.get(0).sent.toString().contains("s3cret"));
    }

    @Test
    void refusedTunnelNamesTheProxy() throws Exception {
        connectWithTls(NAME);
        proxy.tunnelStatus = "407 Proxy Authentication Required";
        assertTrue(outageWarning().contains("refuses a tunnel with status 407"), log::toString);
    }

    @Test
    void certificateMustBeForTheNode() throws Exception {
        connectWithTls("other.example");
        assertTrue(outageWarning().contains("No subject alternative DNS name matching " + NAME), log::toString);
        assertEquals(0, node.calls.size());
    }
}
