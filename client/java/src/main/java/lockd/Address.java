package lockd;

import java.net.URI;
import java.net.URISyntaxException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.regex.Pattern;
import lockd.Settings.Setting;

/**
 * Where a node or a proxy listens.
 *
 * @param base the URL without a password or a trailing slash
 * @param host a DNS name or an IP address
 * @param pathPrefix the path of the URL in ASCII, or ""
 * @param basicAuth the header Authorization for a proxy, or ""
 */
record Address(String base, String host, int port, String pathPrefix, String basicAuth) {
    private static final Pattern IP = Pattern.compile("[0-9.]+|\\[.*]");
    private static final Pattern LOOPBACK = Pattern.compile("localhost|127(\\.[0-9]+){3}|\\[::1]");
    private static final Pattern QUOTE_BEFORE_COMMA = Pattern.compile("[\"']\\s*,");
    private static final int MAX_PORT = 65_535;
    private static final int HTTP_PORT = 80;
    private static final int HTTPS_PORT = 443;

    /** Parses a list with commas. It may have quotes around all addresses, or around each. */
    static List<Address> parseList(Setting list) {
        String text = QUOTE_BEFORE_COMMA.matcher(list.value()).find() ? list.value() : Settings.clean(list.value());
        List<Address> addresses = new ArrayList<>();
        for (String item : Arrays.stream(text.split(",")).map(Settings::clean).filter(s -> !s.isEmpty()).toList()) {
            Address address = parse(item);
            Checks.require(address != null, "address " + (addresses.size() + 1) + " of " + list
                    + " is malformed: write host:port or https://host:port, without an underscore in the host");
            addresses.add(address);
        }
        Checks.require(!addresses.isEmpty(), list + " has no address");
        return addresses.stream().distinct().toList();
    }

    /** Returns null for a malformed address. The exception of URI would show its password. */
    private static Address parse(String text) {
        URI uri;
        try {
            uri = new URI(text.contains("://") ? text : "http://" + text);
        } catch (URISyntaxException e) {
            return null;
        }
        String scheme = String.valueOf(uri.getScheme()).toLowerCase(Locale.ROOT);
        if (uri.getHost() == null || uri.getPort() > MAX_PORT || !List.of("http", "https").contains(scheme)) {
            return null;
        }
        // An @ in the path is the end of a password with a slash.
        if (uri.getRawQuery() != null || uri.getRawFragment() != null || uri.getRawPath().contains("@")) {
            return null;
        }
        String host = uri.getHost().toLowerCase(Locale.ROOT);
        String port = uri.getPort() < 0 ? "" : ":" + uri.getPort();
        String base = scheme + "://" + host + port + uri.getRawPath().replaceFirst("/+$", "");
        int portNumber = uri.getPort() < 0 ? defaultPort("https".equals(scheme)) : uri.getPort();
        String pathPrefix = URI.create(URI.create(base).toASCIIString()).getRawPath();
        return new Address(base, host, portNumber, pathPrefix, basicAuth(uri.getUserInfo()));
    }

    private static String basicAuth(String account) {
        if (account == null) {
            return "";
        }
        byte[] bytes = (account.contains(":") ? account : account + ":").getBytes(StandardCharsets.UTF_8);
        return "Basic " + Base64.getEncoder().encodeToString(bytes);
    }

    boolean isTls() {
        return base.startsWith("https:");
    }

    boolean isIp() {
        return IP.matcher(host).matches();
    }

    /** Returns the value of the header Host. */
    String authority() {
        return port == defaultPort(isTls()) ? host : host + ":" + port;
    }

    private static int defaultPort(boolean isTls) {
        return isTls ? HTTPS_PORT : HTTP_PORT;
    }

    /** Returns whether nobody on the network can read requests to this address. */
    boolean isConfidential() {
        return isTls() || LOOPBACK.matcher(host).matches();
    }

    /** Returns whether this is the node that the header Lockd-Leader names. */
    boolean isNamedBy(String hint) {
        return base.equals(hint) || base.endsWith("://" + hint);
    }

    @Override
    public String toString() {
        return base.replaceFirst("^http://", "");
    }
}
