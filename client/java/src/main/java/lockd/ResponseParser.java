package lockd;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads one response in HTTP/1.x from parts of any size. No error quotes it, because a proxy may repeat a secret. */
final class ResponseParser {
    /** Of the whole response, including its head and the sizes of its chunks. */
    static final int MAX_BYTES = 16 << 20;

    private static final int MAX_LINE_BYTES = 64 << 10;
    private static final int MAX_HEADERS = 1000;
    private static final int SWITCHING_PROTOCOLS = 101;
    private static final int NO_CONTENT = 204;
    private static final int NOT_MODIFIED = 304;
    private static final String CONTENT_LENGTH = "content-length";
    private static final String TRANSFER_ENCODING = "transfer-encoding";
    private static final String CONNECTION = "connection";
    /** All their values count. */
    private static final Set<String> LISTS = Set.of(TRANSFER_ENCODING, CONNECTION);
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.([01]) ([1-9]\\d\\d)( .*)?", Pattern.DOTALL);
    private static final Pattern NAME = Pattern.compile("[\\w!#$%&'*+.^`|~-]+");
    private static final Pattern LENGTH = Pattern.compile("\\d{1,18}");
    private static final Pattern CHUNK_SIZE = Pattern.compile("(\\p{XDigit}{1,15})[ \\t]*(;.*)?", Pattern.DOTALL);

    private enum Part { STATUS, HEADERS, BODY, BODY_UNTIL_CLOSE, CHUNK_SIZE, CHUNK, CHUNK_END, TRAILERS, NONE }

    private final boolean isForConnect;
    private final StringBuilder line = new StringBuilder();
    private final Map<String, String> headers = new HashMap<>();
    private final ByteArrayOutputStream body = new ByteArrayOutputStream(0);

    private Part part = Part.STATUS;
    private long receivedBytes;
    /** Of the body or the chunk. */
    private long missingBytes;
    private int status;
    private boolean isHttp10;
    private boolean mustClose;
    /** The last header, which the next line may continue, or "". */
    private String field = "";

    /** The response to CONNECT ends with its head, because the tunnel follows, or the connection is of no use. */
    ResponseParser(boolean isForConnect) {
        this.isForConnect = isForConnect;
    }

    /** Returns the response once it is complete, and otherwise null. Further bytes stay in the buffer. */
    HttpResponse feed(ByteBuffer bytes) throws ProtocolException {
        receivedBytes += bytes.remaining();
        checkSize(receivedBytes);
        while (bytes.hasRemaining() && part != Part.NONE) {
            if (part == Part.BODY || part == Part.BODY_UNTIL_CLOSE || part == Part.CHUNK) {
                readBody(bytes);
            } else if (readLine(bytes)) {
                handleLine(line.toString());
                line.setLength(0);
            }
        }
        return part == Part.NONE ? response() : null;
    }

    boolean endsWithConnection() {
        return part == Part.BODY_UNTIL_CLOSE;
    }

    /** Returns the response after the end of the connection. */
    HttpResponse end() throws IOException {
        if (!endsWithConnection()) {
            throw new EOFException("the connection was closed " + (receivedBytes == 0 ? "without a" : "during the")
                    + " response");
        }
        return response();
    }

    private HttpResponse response() {
        boolean keepsConnection = !mustClose && !hasOption("close") && (!isHttp10 || hasOption("keep-alive"));
        return new HttpResponse(status, headers, body.toString(StandardCharsets.UTF_8), keepsConnection);
    }

    private boolean hasOption(String wanted) {
        for (String option : headers.getOrDefault(CONNECTION, "").split(",")) {
            if (wanted.equalsIgnoreCase(option.trim())) {
                return true;
            }
        }
        return false;
    }

    private void readBody(ByteBuffer bytes) {
        byte[] piece = new byte[(int) Math.min(bytes.remaining(), missingBytes)];
        bytes.get(piece);
        body.writeBytes(piece);
        missingBytes -= piece.length;
        if (missingBytes == 0) {
            part = part == Part.CHUNK ? Part.CHUNK_END : Part.NONE;
        }
    }

    /** Returns whether the line is complete. Its end may lack the carriage return. */
    private boolean readLine(ByteBuffer bytes) throws ProtocolException {
        while (bytes.hasRemaining()) {
            char next = (char) (bytes.get() & 0xff);
            if (next == '\n') {
                boolean hasReturn = line.length() > 0 && line.charAt(line.length() - 1) == '\r';
                line.setLength(line.length() - (hasReturn ? 1 : 0));
                return true;
            }
            require(line.length() < MAX_LINE_BYTES, "a line is too long");
            line.append(next);
        }
        return false;
    }

    private void handleLine(String text) throws ProtocolException {
        switch (part) {
            case STATUS -> handleStatus(text);
            case HEADERS -> handleHeaderLine(text);
            case CHUNK_SIZE -> handleChunkSize(text);
            case CHUNK_END -> {
                require(text.isEmpty(), "a chunk is longer than its size");
                part = Part.CHUNK_SIZE;
            }
            case TRAILERS -> part = text.isEmpty() ? Part.NONE : Part.TRAILERS;
            default -> throw new IllegalStateException(part + " has no lines");
        }
    }

    private void handleStatus(String text) throws ProtocolException {
        Matcher matcher = STATUS_LINE.matcher(text);
        require(matcher.matches(), "it does not begin with a status of HTTP/1.1");
        isHttp10 = "0".equals(matcher.group(1));
        status = Integer.parseInt(matcher.group(2));
        require(status != SWITCHING_PROTOCOLS, "it switches to another protocol");
        headers.clear();
        part = Part.HEADERS;
    }

    private void handleHeaderLine(String text) throws ProtocolException {
        if (text.startsWith(" ") || text.startsWith("\t")) {
            require(!field.isEmpty() && field.length() < MAX_LINE_BYTES, "a header is folded wrongly");
            field += " " + text.trim();
            return;
        }
        if (!field.isEmpty()) {
            addHeader();
        }
        field = text;
        if (text.isEmpty()) {
            part = partAfterHead();
        }
    }

    private void addHeader() throws ProtocolException {
        int colon = field.indexOf(':');
        require(colon > 0 && NAME.matcher(field).region(0, colon).matches(), "a header has no name");
        require(headers.size() < MAX_HEADERS, "it has too many headers");
        String name = field.substring(0, colon).toLowerCase(Locale.ROOT);
        String value = field.substring(colon + 1).trim();
        String earlier = headers.putIfAbsent(name, value);
        if (earlier != null && LISTS.contains(name)) {
            require(earlier.length() < MAX_LINE_BYTES, "it has too many headers");
            headers.put(name, earlier + "," + value);
        }
        require(earlier == null || !CONTENT_LENGTH.equals(name) || earlier.equals(value), "it has two lengths");
    }

    private Part partAfterHead() throws ProtocolException {
        if (status / 100 == 1) {
            return Part.STATUS; // the real response follows
        }
        if (isForConnect || status == NO_CONTENT || status == NOT_MODIFIED) {
            return Part.NONE;
        }
        String encoding = headers.get(TRANSFER_ENCODING);
        String length = headers.get(CONTENT_LENGTH);
        if (encoding != null) {
            require("chunked".equalsIgnoreCase(encoding), "it has an unknown transfer encoding");
            mustClose = length != null; // a proxy on the way may have believed the length
            return Part.CHUNK_SIZE;
        }
        if (length == null) {
            mustClose = true;
            missingBytes = Long.MAX_VALUE;
            return Part.BODY_UNTIL_CLOSE;
        }
        require(LENGTH.matcher(length).matches(), "its length is no number");
        missingBytes = Long.parseLong(length);
        checkSize(missingBytes);
        return missingBytes == 0 ? Part.NONE : Part.BODY;
    }

    private void handleChunkSize(String text) throws ProtocolException {
        Matcher matcher = CHUNK_SIZE.matcher(text);
        require(matcher.matches(), "the size of a chunk is no number");
        missingBytes = Long.parseLong(matcher.group(1), 16);
        checkSize(missingBytes);
        part = missingBytes == 0 ? Part.TRAILERS : Part.CHUNK;
    }

    private static void checkSize(long bytes) throws ProtocolException {
        if (bytes > MAX_BYTES) {
            throw new ProtocolException("the response is too large");
        }
    }

    private static void require(boolean condition, String problem) throws ProtocolException {
        if (!condition) {
            throw new ProtocolException("the response is malformed: " + problem);
        }
    }
}
