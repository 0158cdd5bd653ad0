package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class SettingsTest extends Fixture {
    @TempDir
    Path directory;

    private static List<String> bases(String list) {
        return Address.parseList(new Settings.Setting(list, "the list")).stream().map(Address::base).toList();
    }

    private void connect(Map<String, String> environment) {
        client.close();
        client = builder(environment).addresses(node.address()).build();
    }

    private String refusalOf(Map<String, String> environment) {
        return assertThrows(IllegalArgumentException.class, builder(environment)::build).getMessage();
    }

    private String sentAuthorization() throws InterruptedException {
        node.calls.clear();
        client.lock("a").close();
        return node.calls("release").get(0).caller();
    }

    @ParameterizedTest
    @ValueSource(strings = {
        "a:1,https://b:2", " a:1 , https://b:2/ ,\r\n", "\"a:1,https://b:2\"", "'a:1', 'https://b:2'",
        "\ufeffHTTP://A:1,https://user:password@b:2,a:1",
    })
    void addressesAsPeopleWriteThem(String list) {
        assertEquals(List.of("http://a:1", "https://b:2"), bases(list));
    }

    @Test
    void addressesWithIpv6OrAPath() {
        assertEquals(List.of("http://[::1]:8080", "https://a/lockd"), bases("[::1]:8080,https://a/lockd/"));
    }

    @ParameterizedTest
    @ValueSource(strings = {",", "a:1 b:2", "a:port", "a:65536", "ftp://a", "https://", "a_b:1", "::1", "a:1#b"})
    void malformedAddresses(String list) {
        assertThrows(IllegalArgumentException.class, () -> bases(list));
    }

    @ParameterizedTest
    @ValueSource(strings = {"lockd_abc", " lockd_abc\r\n", "\"lockd_abc\"", "Bearer lockd_abc", "'bearer lockd_abc'"})
    void tokensAsPeoplePasteThem(String token) throws Exception {
        connect(Map.of("LOCKD_TOKEN", token));
        assertEquals("Bearer lockd_abc", sentAuthorization());
    }

    @Test
    void fencingTokensOfAnEnclosingRunAreNoAccessToken() throws Exception {
        connect(Map.of("LOCKD_TOKEN", "17,4"));
        assertNull(sentAuthorization());
    }

    @Test
    void tokenNeedsTlsOutsideLoopback() {
        LockdClientBuilder builder = builder(Map.of("LOCKD_TOKEN", "lockd_abc")).addresses("lockd.invalid:8080");
        assertTrue(assertThrows(IllegalArgumentException.class, builder::build).getMessage().contains("https://"));
    }

    @Test
    void filesMayHaveAByteOrderMark() throws Exception {
        Path file = Files.writeString(directory.resolve("token"), "\ufefflockd_abc\r\n");
        connect(Map.of("LOCKD_TOKEN_FILE", file.toString(), "LOCKD_TOKEN", "lockd_other"));
        assertEquals("Bearer lockd_abc", sentAuthorization());

        Files.writeString(directory.resolve("addresses"), "\ufeff# The nodes\r\n" + node.address() + "\r\n");
        client.close();
        client = builder(Map.of("LOCKD_CLIENT_DIR", directory.toString())).build();
        assertEquals("Bearer lockd_abc", sentAuthorization());
    }

    @ParameterizedTest
    @ValueSource(strings = {"addresses", "token", "ca.pem"})
    void fileOfADirectoryInUtf16IsRefusedByName(String name) throws Exception {
        Map<String, String> texts = Map.of("addresses", "https://" + node.address(), "token", "lockd_abc",
                "ca.pem", new Identity("ca", Identity.Kind.EC).certificate);
        for (var text : texts.entrySet()) {
            var charset = name.equals(text.getKey()) ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8;
            Files.writeString(directory.resolve(text.getKey()), text.getValue(), charset);
        }
        String message = refusalOf(Map.of("LOCKD_CLIENT_DIR", directory.toString()));
        assertTrue(message.contains(directory.resolve(name) + " (LOCKD_CLIENT_DIR, read as UTF-8) "), message);
    }

    @Test
    void tokenFileInUtf16IsRefusedByName() throws Exception {
        Path file = Files.writeString(directory.resolve("token"), "\ufefflockd_abc\r\n", StandardCharsets.UTF_16LE);
        String message = refusalOf(Map.of("LOCKD_TOKEN_FILE", file.toString()));
        assertTrue(message.startsWith(file + " (LOCKD_TOKEN_FILE, read as UTF-8) does not have"), message);
    }

    @Test
    void replacedTokenFile() throws Exception {
        Path file = Files.writeString(directory.resolve("token"), "lockd_first");
        connect(Map.of("LOCKD_TOKEN_FILE", file.toString()));
        Files.writeString(file, "");
        sleepMachine(Duration.ofSeconds(2));
        assertEquals("Bearer lockd_first", sentAuthorization());
        await(() -> log.toString().contains("the previous content stays in use"));
        Files.writeString(file, "lockd_second");
        sleepMachine(Duration.ofSeconds(2));
        assertEquals("Bearer lockd_second", sentAuthorization());
    }

    @Test
    void refusedTokenIsRetriedOnlyIfItsFileHasChanged() throws Exception {
        Path file = Files.writeString(directory.resolve("token"), "lockd_first");
        connect(Map.of("LOCKD_TOKEN_FILE", file.toString()));
        node.on("acquire",
                call -> call.caller().endsWith("second") ? node.grant(call) : FakeNode.problem(401, "unauthenticated"));
        assertEquals("unauthenticated", assertThrows(LockdException.class, () -> client.lock("a")).code());
        Files.writeString(file, "lockd_second");
        assertEquals("Bearer lockd_second", sentAuthorization());
    }
}
