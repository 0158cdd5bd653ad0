package lockd;

import static java.net.HttpURLConnection.HTTP_BAD_REQUEST;

import java.util.Locale;
import java.util.Map;

/**
 * A whole response.
 *
 * @param headers the first value of each, by its name in lower case
 * @param keepsConnection whether another request may follow
 */
record HttpResponse(int status, Map<String, String> headers, String body, boolean keepsConnection) {
    /** Returns null for a header that is absent. */
    String header(String name) {
        return headers.get(name.toLowerCase(Locale.ROOT));
    }

    /** Returns whether it has a status that a broken gateway may send, such as 404 or 502. Nodes send these too. */
    boolean isGatewayStatus() {
        return status >= HTTP_BAD_REQUEST;
    }

    /** The default would show the secret of a lease. */
    @Override
    public String toString() {
        return "status " + status;
    }
}
