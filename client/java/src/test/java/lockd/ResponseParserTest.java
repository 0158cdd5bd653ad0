package lockd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;

/** In these responses, "|" stands for the end of a line. */
class ResponseParserTest {
    private static final String OK = "HTTP/1.1 200 OK|";
    private static final String CHUNKED = OK + "Transfer-Encoding: chunked||";

    private record Case(String text, int status, String body, boolean keepsConnection) {
    }

    private static final List<Case> DELIMITED = List.of(
            new Case(OK + "Content-Length: 2||{}", 200, "{}", true),
            new Case(OK + "content-length:3||\u00e4!", 200, "\u00e4!", true),
            new Case(OK + "Content-Length: 1|Content-Length: 1||a", 200, "a", true),
            new Case("HTTP/1.1 409\nContent-Length: 0\n\n", 409, "", true),
            new Case("HTTP/1.1 204 No Content||", 204, "", true),
            new Case("HTTP/1.1 304 Not Modified|Content-Length: 9||", 304, "", true),
            new Case("HTTP/1.1 100 Continue||HTTP/1.1 103 Hints|Content-Length: 7||" + OK + "Content-Length: 1||a",
                    200, "a", true),
            new Case(OK + "Connection: x|Connection: y, Close|Content-Length: 1||a", 200, "a", false),
            new Case("HTTP/1.0 200 OK|Content-Length: 1||a", 200, "a", false),
            new Case("HTTP/1.0 200 OK|Connection: Keep-Alive|Content-Length: 1||a", 200, "a", true),
            new Case(CHUNKED + "0||", 200, "", true),
            new Case(CHUNKED + "1;x=y|a|0A |0123456|8|0|Trailer: 1||", 200, "a0123456\r\n8", true),
            new Case(OK + "Content-Length: 99|Transfer-Encoding:| Chunked||1|a|0||", 200, "a", false));

    private static byte[] bytes(String text) {
        return text.replace("|", "\r\n").getBytes(StandardCharsets.UTF_8);
    }

    /** Feeds a first part, then pieces of one size, and then the end of the connection. */
    private static HttpResponse parse(byte[] bytes, int firstBytes, int pieceBytes) throws IOException {
        ResponseParser parser = new ResponseParser(false);
        HttpResponse response = parser.feed(ByteBuffer.wrap(bytes, 0, firstBytes));
        for (int at = firstBytes; response == null && at < bytes.length; at += pieceBytes) {
            response = parser.feed(ByteBuffer.wrap(bytes, at, Math.min(pieceBytes, bytes.length - at)));
        }
        return response == null ? parser.end() : response;
    }

    private static HttpResponse parse(String text) throws IOException {
        return parse(bytes(text), 0, 4096);
    }

    private static void assertParses(Case wanted) throws IOException {
        byte[] bytes = bytes(wanted.text());
        for (int split = 0; split <= bytes.length; split++) {
            for (int pieceBytes : List.of(1, bytes.length)) {
                HttpResponse got = parse(bytes, split, pieceBytes);
                assertEquals(wanted, new Case(wanted.text(), got.status(), got.body(), got.keepsConnection()));
            }
        }
    }

    @Test
    void responseIsTheSameHoweverItIsSplit() throws IOException {
        for (Case wanted : DELIMITED) {
            assertParses(wanted);
        }
        assertParses(new Case("HTTP/1.0 400 Bad Request||until|the end", 400, "until\r\nthe end", false));
        assertParses(new Case(OK + "|", 200, "", false));
    }

    @Test
    void responseEndsWithItsLastByteAndNoSooner() throws IOException {
        for (Case whole : DELIMITED) {
            ByteBuffer followed = ByteBuffer.wrap(bytes(whole.text() + "more"));
            assertEquals(whole.body(), new ResponseParser(false).feed(followed).body());
            assertEquals("more".length(), followed.remaining());
            for (int length = 0; length < bytes(whole.text()).length; length++) {
                ResponseParser parser = new ResponseParser(false);
                assertEquals(null, parser.feed(followed.clear().limit(length)), whole.text());
                assertThrows(EOFException.class, parser::end);
            }
        }
    }

    @Test
    void firstValueOfAHeaderCountsInAnyCase() throws IOException {
        HttpResponse response = parse(OK + "lockd-LEADER: \t a:1 |Lockd-Leader: b|Folded: a|\tb|Empty:||");
        assertEquals("a:1", response.header("Lockd-Leader"));
        assertEquals(Map.of("lockd-leader", "a:1", "folded", "a b", "empty", ""), response.headers());
    }

    @Test
    void tunnelBeginsAfterTheHead() throws IOException {
        ByteBuffer bytes = ByteBuffer.wrap(bytes(OK + "Content-Length: 3||tls"));
        assertEquals(200, new ResponseParser(true).feed(bytes).status());
        assertEquals(3, bytes.remaining());
    }

    @Test
    void malformedResponseIsNotQuoted() {
        for (String text : List.of(
                "s3cret|", "|" + OK, "HTTP/2 200 s3cret|", "HTTP/1.1 20 s3cret|", "HTTP/1.1 2000|", "HTTP/1.1 099|",
                "HTTP/1.1 101 s3cret||", OK + "s3cret||", OK + ": s3cret||", OK + "s3cret : a||", OK + " s3cret||",
                OK + "Content-Length: s3cret||", OK + "Content-Length: -1||", OK + "Content-Length: +1||a",
                OK + "Content-Length:||", OK + "Content-Length: 1|Content-Length: 2||ab",
                OK + "Content-Length: 99999999999999999999||", OK + "Transfer-Encoding: s3cret||",
                OK + "Transfer-Encoding: chunked|Transfer-Encoding: chunked||0||",
                CHUNKED + "s3cret|", CHUNKED + "|", CHUNKED + "-1|", CHUNKED + "ffffffffffffffff|",
                CHUNKED + "1|as3cret|0||", OK + "Long: " + "s3cret".repeat(20_000),
                OK + "Folded: a|" + " s3cret|".repeat(10_000), OK + "Connection: s3cret|".repeat(10_000))) {
            String message = assertThrows(ProtocolException.class, () -> parse(text), text).getMessage();
            assertTrue(message.startsWith("the response is malformed: "), message);
            assertFalse(message.contains("s3cret"), message);
        }
    }

    @Test
    void sizeIsLimitedInEachForm() {
        String piece = "a".repeat(0x8000);
        int pieces = ResponseParser.MAX_BYTES / piece.length();
        for (String text : List.of(OK + "Content-Length: 16777217||", CHUNKED + "1000001|",
                OK + "|" + piece.repeat(pieces), CHUNKED + ("8000|" + piece + "|").repeat(pieces))) {
            assertEquals("the response is too large", assertThrows(IOException.class, () -> parse(text)).getMessage());
        }
    }

    @Test
    void damagedResponseHasOneOutcomeHoweverItIsSplit() {
        long seed = 1;
        Random random = new Random(seed);
        byte[] likely = bytes("|0123456789af:;, \t");
        for (int round = 0; round < 5000; round++) {
            byte[] bytes = bytes(DELIMITED.get(random.nextInt(DELIMITED.size())).text());
            for (int damage = random.nextInt(3); damage >= 0; damage--) {
                byte other = random.nextBoolean() ? likely[random.nextInt(likely.length)] : (byte) random.nextInt();
                bytes[random.nextInt(bytes.length)] = other;
            }
            assertEquals(outcome(bytes, bytes.length), outcome(bytes, 1 + random.nextInt(9)), "seed " + seed);
        }
    }

    /** Any other exception fails the test. */
    private static Object outcome(byte[] bytes, int pieceBytes) {
        try {
            return parse(bytes, 0, pieceBytes);
        } catch (IOException e) {
            return e.toString();
        }
    }
}
