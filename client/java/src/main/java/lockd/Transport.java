package lockd;

import java.net.URI;
import java.net.http.HttpRequest;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/** What all requests of a client share: its nodes and its credentials. */
final class Transport {
    final Clock clock;
    final Threads threads;
    final Nodes nodes;
    final AccessToken token;
    final ClusterCheck cluster;
    final Supplier<SSLContext> tls;

    /** Whether a request has completed. The first one loads the classes for HTTP and TLS, which can take a second. */
    volatile boolean isWarm;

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
        // The first HttpClient of a JVM takes long to load, which must not use up the limit of the first call.
        nodes.current().calls.prepare(tls.get());
    }

    /**
     * Sends a request once. The result never fails, and cancelling it closes the connection. Its dependents run in the
     * thread that reads all responses of the node, so they must not block.
     */
    <T> CompletableFuture<Response<T>> send(Node node, Request<T> request, long timeoutMs) {
        return new Exchange<>(this, node, request).start(timeoutMs);
    }

    HttpRequest toHttp(Address address, Request<?> request, String bearer) {
        HttpRequest.Builder http = HttpRequest.newBuilder(URI.create(address.base() + request.path()));
        request.headers().forEach(http::header);
        String authorization = bearer.isEmpty() ? address.basicAuth() : "Bearer " + bearer;
        if (!authorization.isEmpty()) {
            http.header("Authorization", authorization);
        }
        if (!cluster.wanted.isEmpty()) {
            http.header(ClusterCheck.HEADER, cluster.wanted);
        }
        if (request.body() != null) {
            http.header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(request.body()));
        }
        return http.build();
    }

    boolean isClosed() {
        return isClosed;
    }

    void close() {
        isClosed = true;
        nodes.all.forEach(Node::close);
    }
}
