package lockd;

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

    /** The default would show the secret of a lease. */
    @Override
    public String toString() {
        return "status " + status;
    }
}
