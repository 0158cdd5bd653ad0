package lockd;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.regex.Pattern;

/** A request in HTTP/1.1. */
final class HttpRequest {
    private static final Pattern TARGET = Pattern.compile("/[!-~]*");
    private static final Pattern VALUE = Pattern.compile("[\\t -~\\x80-\\xff]*");
    private static final String USER_AGENT = "User-Agent: lockd-java\r\n";

    private final Address address;
    private final String method;
    private final String target;
    private final String fields;
    private final byte[] body;

    /**
     * Makes a POST, or a GET if the body is null.
     *
     * @throws IllegalArgumentException if the path or a value could break out of its line. It quotes neither.
     */
    HttpRequest(Address address, String path, Map<String, String> headers, String json) {
        this.address = address;
        method = json == null ? "GET" : "POST";
        target = address.pathPrefix() + path;
        Checks.require(TARGET.matcher(target).matches(), "the path of the request is malformed");
        body = json == null ? new byte[0] : json.getBytes(StandardCharsets.UTF_8);
        StringBuilder text = new StringBuilder("Host: ").append(address.authority()).append("\r\n").append(USER_AGENT);
        headers.forEach((name, value) -> {
            if (!VALUE.matcher(value).matches()) {
                throw new IllegalArgumentException("the value of the header " + name + " is malformed");
            }
            text.append(name).append(": ").append(value).append("\r\n");
        });
        if (json != null) {
            text.append("Content-Type: application/json\r\nContent-Length: ").append(body.length).append("\r\n");
        }
        fields = text.toString();
    }

    /** Returns the request for a tunnel through a proxy. It has no credentials, which are for the node alone. */
    static ByteBuffer connect(Address address) {
        String to = address.host() + ":" + address.port();
        String head = "CONNECT " + to + " HTTP/1.1\r\nHost: " + to + "\r\n" + USER_AGENT + "\r\n";
        return ByteBuffer.wrap(head.getBytes(StandardCharsets.ISO_8859_1));
    }

    /** A proxy without a tunnel needs the whole URL. */
    ByteBuffer encode(boolean isForProxy) {
        String url = isForProxy ? "http://" + address.authority() + target : target;
        byte[] head = (method + " " + url + " HTTP/1.1\r\n" + fields + "\r\n").getBytes(StandardCharsets.ISO_8859_1);
        return ByteBuffer.allocate(head.length + body.length).put(head).put(body).flip();
    }
}
