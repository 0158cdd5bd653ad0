package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class HttpRequestTest {
    private static Address address(String text) {
        return Address.parseList(new Settings.Setting(text, "the test")).get(0);
    }

    private static String text(HttpRequest request, boolean isForProxy) {
        return StandardCharsets.UTF_8.decode(request.encode(isForProxy)).toString().replace("\r\n", "|");
    }

    @Test
    void postCountsBytes() {
        var request = new HttpRequest(address("https://a/s\u00fcb/"), "/v1?x=y", Map.of("Key", "1"), "\"\u00e4\"");
        assertEquals("POST /s%C3%BCb/v1?x=y HTTP/1.1|Host: a|User-Agent: lockd-java|Key: 1|"
                + "Content-Type: application/json|Content-Length: 4||\"\u00e4\"", text(request, false));
    }

    @Test
    void proxyGetsTheWholeUrlWithoutThePassword() {
        var request = new HttpRequest(address("user:s3cret@[::1]:8080"), "/v1", Map.of(), null);
        assertEquals("GET http://[::1]:8080/v1 HTTP/1.1|Host: [::1]:8080|User-Agent: lockd-java||",
                text(request, true));
    }

    @ParameterizedTest
    @ValueSource(strings = {"s3cret\r\nOther: 1", "s3cret\n", "s3cret\0", "s3cret\u010a"})
    void valueCannotLeaveItsLine(String value) {
        Address address = address("a");
        assertThrows(IllegalArgumentException.class, () -> new HttpRequest(address, "/" + value, Map.of(), null));
        Exception error = assertThrows(IllegalArgumentException.class,
                () -> new HttpRequest(address, "/", Map.of("Key", value), null));
        assertFalse(error.getMessage().contains("s3cret"));
    }
}
