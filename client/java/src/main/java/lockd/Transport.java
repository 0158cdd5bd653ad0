package lockd;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/**
 * What all requests of a client share: its nodes, its credentials and the threads that send.
 *
 * <p>An {@link Exchange} is one request with its result. It travels in a {@link Lane} as a {@link Flight}, which takes
 * a {@link Connection} from the node's {@link Pool}, or opens one along the route from the node's {@link Router}.
 *
 * <p>The JDK's HttpClient cannot serve here. It needs threads of the application, from Java 26 even a carrier of
 * virtual threads, and it lets nobody choose or keep a connection.
 */
final class Transport {
    final Clock clock;
    final Threads threads;
    final Nodes nodes;
    final AccessToken token;
    final ClusterCheck cluster;
    /** Only for addresses with TLS. */
    final Supplier<SSLContext> tls;
    final Pace pace = new Pace();
    final Lane calls;
    final Lane renewals;

    /** Whether a request has completed. The first one loads the classes for TLS, which can take a second. */
    volatile boolean isWarm;
    /** When a caller has last seen its grant. */
    volatile long grantSeenAt = -Clock.NEVER;

    private BooleanSupplier isHolder = () -> false;
    private volatile boolean isClosed;

    Transport(
            Clock clock, Threads threads, Nodes nodes, AccessToken token, ClusterCheck cluster,
            Supplier<SSLContext> tls) {
        this.clock = clock;
        this.threads = threads;
        this.nodes = nodes;
        this.token = token;
        this.cluster = cluster;
        this.tls = tls;
        calls = new Lane(this, "lockd-calls");
        renewals = new Lane(this, "lockd-renewals");
        calls.loop.addTicker(this::closeOldConnections);
    }

    /** Before the threads start, sets how to tell whether the client has locks to renew. */
    void reserveConnectionsWhile(BooleanSupplier hasLocks) {
        isHolder = hasLocks;
    }

    boolean isHolder() {
        return isHolder.getAsBoolean();
    }

    /**
     * Sends a request once. The result never fails, and cancelling it closes the connection, unless renewals need that.
     * Its dependents run in the thread that reads all responses, so they must not block.
     */
    <T> CompletableFuture<Response<T>> send(Node node, Request<T> request, long timeoutMs) {
        return send(node, request, timeoutMs, response -> { });
    }

    /** Is {@link #send} for a renewal, which can still succeed after its result has reported a failure. */
    <T> CompletableFuture<Response<T>> send(
            Node node, Request<T> request, long timeoutMs, Consumer<Response<T>> onLateSuccess) {
        return new Exchange<>(this, node, request, timeoutMs, onLateSuccess).start();
    }

    HttpRequest toHttp(Address address, Request<?> request, String bearer, String clusterId) {
        Map<String, String> headers = new HashMap<>(request.headers());
        String authorization = bearer.isEmpty() ? address.basicAuth() : "Bearer " + bearer;
        if (!authorization.isEmpty()) {
            headers.put("Authorization", authorization);
        }
        if (!clusterId.isEmpty()) {
            headers.put(ClusterCheck.HEADER, clusterId);
        }
        return new HttpRequest(address, request.path(), headers, request.body());
    }

    boolean isClosed() {
        return isClosed;
    }

    /** The open requests fail when the threads are closed. */
    void close() {
        isClosed = true;
        nodes.all().forEach(node -> node.pool.close());
    }

    private boolean closeOldConnections() {
        long now = clock.now();
        nodes.all().forEach(node -> node.pool.closeOld(isHolder(), now));
        return false;
    }
}
