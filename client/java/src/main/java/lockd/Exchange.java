package lockd;

import java.net.UnknownHostException;
import java.security.cert.CertPathBuilderException;
import java.security.cert.CertPathValidatorException;
import java.security.cert.CertificateExpiredException;
import java.security.cert.CertificateNotYetValidException;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/** One request to one node, and what its response means. It follows no redirect, which would move the credentials. */
final class Exchange<T> {
    private static final int NO_CONTENT = 204;
    private static final int UNAUTHORIZED = 401;
    /** A node with TLS responds to plain HTTP with this text. */
    private static final String WRONG_SCHEME = "HTTP request to an HTTPS server";

    final Node node;
    final Request<T> request;
    final long sentAt;
    final long timeoutAt;
    final CompletableFuture<Response<T>> result = new CompletableFuture<>();

    HttpRequest http;
    /** Null for plain HTTP. */
    SSLContext tls;
    /** Through which it was sent, or null. */
    volatile String proxy;

    private final Transport transport;
    private final Consumer<Response<T>> onLateSuccess;
    /** The first requests of a client are slow by themselves. */
    private final boolean showsPace;
    private String bearer;
    /** That the request names, or "". */
    private String requestedCluster = "";

    Exchange(Transport transport, Node node, Request<T> request, long timeoutMs, Consumer<Response<T>> onLateSuccess) {
        this.transport = transport;
        this.node = node;
        this.request = request;
        this.onLateSuccess = onLateSuccess;
        showsPace = request.isPaced() && transport.isWarm;
        sentAt = transport.clock.now();
        timeoutAt = sentAt + timeoutMs;
    }

    boolean isRenewal() {
        return request.isRenewal();
    }

    /** It reads the credentials in the caller's thread, because their files may be slow. */
    CompletableFuture<Response<T>> start() {
        if (!transport.isWarm) {
            result.thenRun(() -> transport.isWarm = true);
        }
        try {
            bearer = transport.token.current();
            tls = node.address.isTls() ? transport.tls.get() : null;
            String wanted = transport.cluster.wanted;
            requestedCluster = wanted.isEmpty() ? transport.nodes.requiredCluster(node) : wanted;
            http = transport.toHttp(node.address, request, bearer, requestedCluster);
        } catch (RuntimeException e) {
            failWith(e);
            return result;
        }
        (isRenewal() ? transport.renewals : transport.calls).send(this);
        return result;
    }

    /** Returns what a response means, for {@link #complete}. */
    Response<T> interpret(HttpResponse response) {
        int status = response.status();
        String text = response.body();
        boolean isSuccess = status / 100 == 2;
        Wire.Problem problem = isSuccess ? null : parse(text, Wire.Problem.class);
        problem = problem == null || problem.code() == null ? null : problem;
        String clusterId = Objects.requireNonNullElse(response.header(ClusterCheck.HEADER), "");
        Failure foreign = checkCluster(clusterId, !isSuccess && (problem == null || status >= 500));
        if (foreign != null) {
            return failed(foreign);
        }
        if (showsPace && !result.isDone()) {
            transport.pace.noteResponse(sentAt, transport.clock.now(), status);
        }
        String leader = response.header("Lockd-Leader");
        if (leader != null && !isRenewal()) {
            transport.nodes.noteLeader(request.namespace(), leader);
        }
        if (isSuccess) {
            return interpretSuccess(status, text);
        }
        if (problem == null && text.contains(WRONG_SCHEME)) {
            return failed(Failure.of(Failure.Kind.REFUSED, "this is an " + WRONG_SCHEME + ": use an https:// address"));
        }
        return failed(Failure.ofStatus(status, problem, status == UNAUTHORIZED && transport.token.isStale(bearer)));
    }

    void complete(Response<T> response) {
        if (response.isServed()) {
            transport.nodes.noteResponse();
        } else if (!result.isDone()) {
            transport.nodes.noteFailure(node);
        }
        if (!result.complete(response) && response.failure() == null) {
            onLateSuccess.accept(response);
        }
    }

    void timeOut() {
        if (showsPace && !result.isDone()) {
            transport.pace.noteSilence(sentAt, transport.clock.now());
        }
        complete(failed(Failure.of(Failure.Kind.SILENT, "no response in time")));
    }

    void failWith(Throwable error) {
        complete(failed(Failure.of(Failure.Kind.TRANSIENT, describe(error))));
    }

    /** Is {@link ClusterCheck#check}, and also checks an address that is new in the {@link AddressFile}. */
    private Failure checkCluster(String id, boolean isInconclusive) {
        boolean isAsRequested = requestedCluster.isEmpty() || requestedCluster.equals(id);
        String required = isAsRequested ? transport.nodes.admit(node, id) : requestedCluster;
        if (required.isEmpty() || !transport.cluster.wanted.isEmpty()) {
            return transport.cluster.check(node, id, isInconclusive);
        }
        return Failure.of(Failure.Kind.TRANSIENT, "this address is new in " + ClientDirectory.VARIABLE
                + ", and does not respond for the client's cluster " + required);
    }

    private Response<T> interpretSuccess(int status, String text) {
        boolean hasNoBody = request.type() == Void.class;
        T value = hasNoBody ? null : parse(text, request.type());
        if (hasNoBody ? status == NO_CONTENT : value != null && request.isValid().test(value)) {
            return new Response<>(node, sentAt, value, null);
        }
        return failed(Failure.of(Failure.Kind.TRANSIENT,
                "the response does not fit the request: check the address and the proxy"));
    }

    /** Returns null for anything else. The exception could quote a secret. */
    private static <V> V parse(String text, Class<V> type) {
        try {
            return Wire.JSON.fromJson(text, type);
        } catch (RuntimeException e) { // also from the constructor of a record
            return null;
        }
    }

    private Response<T> failed(Failure failure) {
        return new Response<>(node, sentAt, null, proxy == null ? failure : failure.throughProxy(proxy));
    }

    /** The JDK wraps its errors, and the innermost may have no message. */
    private static String describe(Throwable error) {
        String text = error.getClass().getSimpleName();
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause.getCause() instanceof CertificateExpiredException) {
                return "its certificate has expired";
            }
            if (cause.getCause() instanceof CertificateNotYetValidException) {
                return "its certificate is not valid yet: check the clocks";
            }
            if (cause instanceof CertPathBuilderException || cause instanceof CertPathValidatorException) {
                return "its certificate is not trusted: "
                        + "name the file of the right authority in LOCKD_CACERT or caFile(), "
                        + "or replace ca.pem in LOCKD_CLIENT_DIR";
            }
            if (cause instanceof UnknownHostException) {
                return "its name cannot be resolved";
            }
            text = Objects.requireNonNullElse(cause.getMessage(), text);
        }
        // Some messages quote what the peer has sent.
        return text.replaceFirst("(?s)[\"\\p{Cntrl}].*", "...");
    }
}
