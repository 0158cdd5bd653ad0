package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;
import lockd.Identity.Kind;
import lockd.Settings.Setting;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class TlsTest extends Fixture {
    private static Identity server;
    private static Identity rsa;
    private static Identity ec;
    private static Identity ed25519;

    @TempDir
    Path directory;

    @BeforeAll
    static void makeKeys() throws GeneralSecurityException {
        server = new Identity("server", Kind.EC);
        rsa = new Identity("rsa", Kind.RSA);
        ec = new Identity("ec", Kind.EC);
        ed25519 = new Identity("ed25519", Kind.ED25519);
    }

    @BeforeEach
    void secureNode() throws IOException {
        Path users = write("users", rsa.certificate + ec.certificate + ed25519.certificate);
        Setting own = new Setting(write("server", server.certificate + server.pkcs8()).toString(), "server");
        node.close();
        node = FakeNode.withTls(new TlsFiles(new Setting(users.toString(), "users"), own, own).get());
        write("ca", server.certificate);
    }

    private Path write(String name, String text) throws IOException {
        return Files.writeString(directory.resolve(name), text);
    }

    private void connect(Path certificate, Path key) {
        client.close();
        client = builder(Map.of()).addresses("https://" + node.address()).caFile(directory.resolve("ca"))
                .clientCertificate(certificate, key).build();
    }

    private String caller() throws InterruptedException {
        node.calls.clear();
        client.lock("a").close();
        return node.calls("release").get(0).caller();
    }

    private String callerWith(Identity identity, String key) throws Exception {
        connect(write("certificate", identity.certificate), write("key", key));
        return caller();
    }

    @Test
    void formsOfKeys() throws Exception {
        assertEquals("CN=rsa", callerWith(rsa, rsa.pkcs8()));
        assertEquals("CN=rsa", callerWith(rsa, rsa.pkcs1()));
        assertEquals("CN=ec", callerWith(ec, ec.pkcs8()));
        assertEquals("CN=ec", callerWith(ec, ec.sec1()));
        assertEquals("CN=ed25519", callerWith(ed25519, ed25519.pkcs8()));
    }

    @Test
    void messagesSpanRecordsAndFillTheSocket() throws Exception {
        connect(write("certificate", ec.certificate), write("key", ec.pkcs8()));
        Transport transport = client.lock("a").scope.session.transport;
        String text = "0123456789".repeat(600_000);
        node.on("echo", call -> new FakeNode.Reply(200, call.body()));
        var request = Request.renewal("/echo", new Wire.Loss(text), Wire.Loss.class, response -> true);
        assertTrue(text.equals(transport.send(transport.nodes.current(), request, Clock.NEVER).get().body().reason()));
    }

    @Test
    void defaultContextOfTheJvmIsUsedWithoutFiles() throws Exception {
        SSLContext original = SSLContext.getDefault();
        Setting own = new Setting(write("own", ec.certificate + ec.pkcs8()).toString(), "own");
        SSLContext.setDefault(new TlsFiles(new Setting(directory.resolve("ca").toString(), "ca"), own, own).get());
        try {
            client.close();
            client = builder(Map.of()).addresses("https://" + node.address()).build();
            assertEquals("CN=ec", caller());
        } finally {
            SSLContext.setDefault(original);
        }
    }

    @Test
    void oneFileWithCommentsAsWindowsSavesIt() throws Exception {
        String text = "\ufeffBag Attributes\n" + ec.pkcs8() + "subject=CN = ec\n" + ec.certificate;
        Path both = write("both", text.replace("\n", "\r\n"));
        write("ca", "\ufeff# The old CA\n" + rsa.certificate + "# The new CA\n" + server.certificate.strip());
        connect(both, both);
        assertEquals("CN=ec", caller());
    }

    @Test
    void unusableKeysAreRefusedWithoutBeingShown() {
        String encrypted = ec.pkcs8().replace("PRIVATE", "ENCRYPTED PRIVATE");
        String damaged = ec.pkcs8().replaceFirst("\n.{8}", "\n");
        for (String key : List.of("", ec.certificate, encrypted, damaged, server.pkcs8(), rsa.pkcs1())) {
            Exception error = assertThrows(IllegalArgumentException.class, () -> callerWith(ec, key));
            String file = directory.resolve("key") + " (the key of clientCertificate(), read as UTF-8)";
            assertTrue(error.getMessage().matches(Pattern.quote(file) + "[a-zPEM ]+"), error::getMessage);
            assertNull(error.getCause());
        }
    }

    @Test
    void replacedCertificateIsUsedOnceItsKeyIsThere() throws Exception {
        assertEquals("CN=ec", callerWith(ec, ec.pkcs8()));
        write("certificate", rsa.certificate);
        sleepMachine(Duration.ofSeconds(2));
        assertEquals("CN=ec", caller());
        write("key", rsa.pkcs8());
        sleepMachine(Duration.ofSeconds(2));
        assertEquals("CN=rsa", caller());
    }

    @Test
    void expiredCertificateIsNotBlamedOnTheCa() throws Exception {
        Identity expired = server.issueExpired();
        Setting own = new Setting(write("expired", expired.certificate + expired.pkcs8()).toString(), "expired");
        node.close();
        node = FakeNode.withTls(new TlsFiles(own, own, own).get());
        connect(write("certificate", ec.certificate), write("key", ec.pkcs8()));
        inThread(() -> client.lock("a"));
        await(() -> {
            sleepMachine(Duration.ofMillis(100));
            return log.toString().contains("its certificate");
        });
        assertTrue(log.toString().contains("its certificate has expired"), log::toString);
    }

    @Test
    void wrongCaIsReportedAndCanBeReplaced() throws Exception {
        write("ca", rsa.certificate);
        connect(write("certificate", ec.certificate), write("key", ec.pkcs8()));
        Future<Long> token = inThread(() -> client.lock("a").call(HeldLock::token));
        await(() -> {
            sleepMachine(Duration.ofMillis(100));
            return log.toString().contains("LOCKD_CACERT");
        });
        assertEquals(List.of(), node.calls);
        write("ca", server.certificate);
        sleepMachine(Duration.ofSeconds(2));
        assertEquals(1, token.get());
    }
}
