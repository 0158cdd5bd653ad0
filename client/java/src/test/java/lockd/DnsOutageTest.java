package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import lockd.Identity.Kind;
import lockd.Settings.Setting;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The client runs in a JVM of its own, in which a file stands for DNS. The node's certificate has no IP address. */
class DnsOutageTest extends Fixture {
    private static final String NAME = "lockd.example";

    @ParameterizedTest
    @ValueSource(strings = {"fails", "hangs"})
    void onlyRenewalsUseTheLastAddressWhileDns(String outage, @TempDir Path directory) throws Exception {
        Identity identity = new Identity("node", Kind.EC, NAME);
        Path pem = Files.writeString(directory.resolve("identity"), identity.certificate + identity.pkcs8());
        Path hosts = Files.writeString(directory.resolve("hosts"), "127.0.0.1 " + NAME + "\n");
        Setting own = new Setting(pem.toString(), "own");
        node.close();
        node = FakeNode.withTls(new TlsFiles(own, own, own).get());
        node.closesConnections = true;

        runJvm("-Djdk.net.hosts.file=" + hosts, "-Dsun.net.inetaddr.ttl=0", Program.class.getName(),
                "https://" + node.address().replace("127.0.0.1", NAME), pem.toString(), hosts.toString(), outage);
        assertEquals(List.of("a"), node.locks("acquire"));
    }

    @Test
    void callGoesToAnotherAddressIfTheFirstRefuses(@TempDir Path directory) throws Exception {
        Path hosts = Files.writeString(directory.resolve("hosts"), "127.0.0.2 " + NAME + "\n127.0.0.1 " + NAME + "\n");
        runJvm("-Djdk.net.hosts.file=" + hosts, Caller.class.getName(), NAME + ":" + node.port());
        assertEquals(List.of("a"), node.locks("acquire"));
    }

    /** Exits with 0 once it has had a lock. */
    static final class Caller extends Fixture {
        public static void main(String[] arguments) throws Exception {
            new Caller().builder(Map.of()).addresses(arguments[0]).build().lock("a").close();
        }
    }

    /** Stops each lookup just before its query. Java 17 has no portable way to let DNS itself hang. */
    private static final class HangingSelector extends ProxySelector {
        private volatile boolean hangs;

        @Override
        public List<Proxy> select(URI uri) {
            if (hangs) {
                new Semaphore(0).acquireUninterruptibly();
            }
            return List.of();
        }

        @Override
        public void connectFailed(URI uri, SocketAddress proxy, IOException error) {
            throw new AssertionError(error);
        }
    }

    /** Exits with 0 once its lock has been renewed during the outage. */
    static final class Program extends Fixture {
        public static void main(String[] arguments) throws Exception {
            new Program().hold(arguments[0], Path.of(arguments[1]), Path.of(arguments[2]), arguments[3]);
        }

        private void hold(String address, Path pem, Path hosts, String outage) throws Exception {
            HangingSelector selector = new HangingSelector();
            ProxySelector.setDefault(selector);
            client = builder(Map.of()).addresses(address).caFile(pem).clientCertificate(pem, pem).build();
            HeldLock lock = client.lock("a");
            if (outage.equals("hangs")) {
                selector.hangs = true;
            } else {
                Files.delete(hosts);
            }

            sleepMachine(HALF_TTL);
            awaitRenewal(lock);

            Future<HeldLock> other = inThread(() -> client.lock("b"));
            assertThrows(TimeoutException.class, () -> other.get(1, TimeUnit.SECONDS));
        }
    }
}
