package lockd;

import java.util.Map;
import java.util.UUID;
import java.util.function.Predicate;

/**
 * A request that is safe to send more than once.
 *
 * @param path with the query
 * @param namespace whose leader serves it best; null for a renewal, which has its own {@link Lane}
 * @param body JSON, or null for a GET
 * @param waitMs for how long it lets the node wait
 * @param isValid whether a successful response is the one for this request. Any other is retried.
 */
record Request<T>(
        String path, String namespace, Map<String, String> headers, String body, long waitMs,
        Class<T> type, Predicate<T> isValid) {

    static <T> Request<T> renewal(String path, Object body, Class<T> type, Predicate<T> isValid) {
        return new Request<>(path, null, Map.of(), Wire.JSON.toJson(body), 0, type, isValid);
    }

    /** Returns a renewal that the cluster may delay until its next heartbeat. */
    static <T> Request<T> backgroundRenewal(String path, Object body, Class<T> type, Predicate<T> isValid) {
        return new Request<>(path, null, Map.of("Lockd-Background", "true"), Wire.JSON.toJson(body), 0, type, isValid);
    }

    static String newKey() {
        return UUID.randomUUID().toString();
    }

    boolean isRenewal() {
        return namespace == null;
    }

    boolean isAcquire() {
        return type == Wire.Acquired.class;
    }

    /** Returns whether the time of its response shows the cluster's {@link Pace}. */
    boolean isPaced() {
        return !isRenewal() && waitMs == 0;
    }

    /** Returns the request that withdraws this acquire. */
    Request<Void> withdrawal() {
        String cancel = path + (path.contains("?") ? "&" : "?") + "cancel=true";
        return new Request<>(cancel, namespace, headers, body, 0, Void.class, none -> true);
    }

    /** The default would show the secret of a lease. */
    @Override
    public String toString() {
        return path;
    }
}
