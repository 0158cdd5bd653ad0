package lockd;

import java.io.ByteArrayOutputStream;
import java.net.ConnectException;
import java.net.http.HttpResponse;
import java.nio.channels.UnresolvedAddressException;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertPathValidatorException;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * One request to one node.
 *
 * <p>The future of {@code sendAsync} completes in the common ForkJoinPool, which the application can exhaust, or on two
 * cores in a new thread for each response. So the response is taken directly from the body's subscriber. Only a failed
 * connection is reported through that future, and if the report is late, the timeout stands in for it. The timeout is
 * our own, because that of an HttpRequest ends with the response's headers.
 */
final class Exchange<T> {
    private static final int MAX_BODY_BYTES = 16 << 20;
    private static final int NO_CONTENT = 204;
    private static final int UNAUTHORIZED = 401;
    /** A node with TLS responds to plain HTTP with this text. */
    private static final String WRONG_SCHEME = "HTTP request to an HTTPS server";

    private final Transport transport;
    private final Node node;
    private final Request<T> request;
    private final Connections connections;
    private final long sentAt;
    private final CompletableFuture<Response<T>> result = new CompletableFuture<>();
    private final ByteArrayOutputStream body = new ByteArrayOutputStream(512);

    private volatile String bearer;
    private volatile boolean hasWholeResponse;

    Exchange(Transport transport, Node node, Request<T> request) {
        this.transport = transport;
        this.node = node;
        this.request = request;
        connections = request.namespace() == null ? node.renewals : node.calls;
        sentAt = transport.clock.now();
    }

    CompletableFuture<Response<T>> start(long timeoutMs) {
        Future<?> timeout = transport.threads.timers.after(
                timeoutMs, () -> fail(Failure.of(Failure.Kind.SILENT, "no response in time")));
        result.whenComplete((response, cancellation) -> timeout.cancel(false));
        if (!transport.isWarm) {
            result.thenRun(() -> transport.isWarm = true);
        }
        connections.dispatch(address -> {
            try {
                send(address);
            } catch (RuntimeException e) { // such as a process without a free descriptor
                failWith(e);
            }
        });
        return result;
    }

    private void send(Address address) {
        if (result.isDone()) {
            return;
        }
        bearer = transport.token.current();
        var http = transport.toHttp(address, request, bearer);
        Connections.Pool pool = connections.take(transport.tls.get(), transport.clock.now());
        try {
            CompletableFuture<HttpResponse<Void>> sent = pool.client.sendAsync(
                    http, head -> HttpResponse.BodySubscribers.ofByteArrayConsumer(bytes -> receive(head, bytes)));
            sent.whenComplete((none, error) -> failWith(error));
            result.whenComplete((response, cancellation) -> finish(sent));
        } finally {
            result.whenComplete((response, cancellation) -> connections.giveBack(pool, hasWholeResponse));
        }
    }

    /** Completing the future first spares it the hop to another thread. Cancelling it closes the connection. */
    private void finish(CompletableFuture<HttpResponse<Void>> sent) {
        if (hasWholeResponse) {
            sent.complete(null);
        } else {
            sent.cancel(true);
        }
    }

    private void receive(HttpResponse.ResponseInfo head, Optional<byte[]> bytes) {
        if (bytes.isPresent() && body.size() > MAX_BODY_BYTES) {
            fail(Failure.of(Failure.Kind.TRANSIENT, "the response is too large"));
        } else if (bytes.isPresent()) {
            body.writeBytes(bytes.get());
        } else {
            hasWholeResponse = true;
            handle(head, body.toString(StandardCharsets.UTF_8));
        }
    }

    private void handle(HttpResponse.ResponseInfo head, String text) {
        int status = head.statusCode();
        boolean isSuccess = status / 100 == 2;
        Wire.Problem problem = isSuccess ? null : parse(text, Wire.Problem.class);
        problem = problem == null || problem.code() == null ? null : problem;
        String clusterId = head.headers().firstValue(ClusterCheck.HEADER).orElse("");
        Failure foreign = transport.cluster.check(node, clusterId, !isSuccess && (problem == null || status >= 500));
        if (foreign != null) {
            fail(foreign);
            return;
        }
        if (request.namespace() != null) {
            head.headers().firstValue("Lockd-Leader")
                    .ifPresent(hint -> transport.nodes.noteLeader(request.namespace(), hint));
        }
        if (isSuccess) {
            succeed(status, text);
        } else if (problem == null && text.contains(WRONG_SCHEME)) {
            fail(Failure.of(Failure.Kind.REFUSED, "this is an " + WRONG_SCHEME + ": use an https:// address"));
        } else {
            fail(Failure.ofStatus(status, problem, status == UNAUTHORIZED && transport.token.isStale(bearer)));
        }
    }

    private void succeed(int status, String text) {
        boolean hasNoBody = request.type() == Void.class;
        T value = hasNoBody ? null : parse(text, request.type());
        if (hasNoBody ? status == NO_CONTENT : value != null && request.isValid().test(value)) {
            result.complete(new Response<>(node, sentAt, value, null));
        } else {
            fail(Failure.of(Failure.Kind.TRANSIENT,
                    "the response does not fit the request: check the proxy, and that the node has v0.8.0 or later"));
        }
    }

    /** Returns null for anything else. The exception could quote a secret. */
    private static <V> V parse(String text, Class<V> type) {
        try {
            return Wire.JSON.fromJson(text, type);
        } catch (RuntimeException e) { // also from the constructor of a record
            return null;
        }
    }

    private void failWith(Throwable error) {
        if (error != null && !result.isDone()) {
            fail(Failure.of(Failure.Kind.TRANSIENT, describe(error)));
        }
    }

    private void fail(Failure failure) {
        if (failure.isRetryable() && !result.isDone()) {
            transport.nodes.noteFailure(node);
        }
        result.complete(new Response<>(node, sentAt, null, failure));
    }

    /** The HttpClient wraps its errors, and the innermost often has no message. */
    private static String describe(Throwable error) {
        String text = error.getClass().getSimpleName();
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof CertPathBuilderException || cause instanceof CertPathValidatorException) {
                return "its certificate is not trusted: "
                        + "name the file of the right authority in LOCKD_CACERT or caFile()";
            }
            if (cause instanceof UnresolvedAddressException) {
                return "its name cannot be resolved";
            }
            text = Objects.requireNonNullElse(cause.getMessage(), text);
            text = cause instanceof ConnectException && cause.getMessage() == null ? "cannot connect" : text;
        }
        // Some of its messages quote what the peer has sent.
        return text.replaceFirst("(?s)[\"\\p{Cntrl}].*", "...");
    }
}
