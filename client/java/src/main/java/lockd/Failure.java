package lockd;

import java.util.List;
import java.util.Objects;

/**
 * Why a request to one node did not succeed.
 *
 * @param problem the node's error, or null if no node has sent one
 */
record Failure(Kind kind, String detail, Wire.Problem problem) {
    /** All kinds except a refusal are retried, and leave it open whether the request has had an effect. */
    enum Kind {
        /** The same request will never succeed. */
        REFUSED,
        /** It may succeed later, or at another node. */
        TRANSIENT,
        /** There was no response in time. */
        SILENT,
        /** The response is not known to be from the right cluster. */
        FOREIGN
    }

    static Failure of(Kind kind, String detail) {
        return new Failure(kind, detail, null);
    }

    /** Classifies a response with an error. The problem is null if it is from a proxy. */
    static Failure ofStatus(int status, Wire.Problem problem, boolean hasStaleToken) {
        boolean isThrottled = problem == null
                ? status == 408 || status == 429
                : "caller_rate".equals(problem.quota()) || "caller_waits".equals(problem.quota());
        Kind kind = isThrottled || hasStaleToken || status >= 500 && status != 501 ? Kind.TRANSIENT : Kind.REFUSED;
        if (problem == null) { // the text is left out, because a proxy's page may repeat the request with its secrets
            return of(kind, "status " + status + ", not from a lockd node");
        }
        return new Failure(kind, Objects.requireNonNullElse(problem.detail(), problem.code()), problem);
    }

    /** Names the proxy, unless a node has sent the error. Few people expect the JVM's settings to apply to lockd. */
    Failure throughProxy(String proxy) {
        return problem != null ? this : of(kind, detail + " (through the JVM's proxy " + proxy
                + "; to connect directly, add the node's host without its port to the property http.nonProxyHosts, "
                + "where hosts are separated by |)");
    }

    boolean isRetryable() {
        return kind != Kind.REFUSED;
    }

    String code() {
        return problem == null ? "" : problem.code();
    }

    long retryAfterMs() {
        return problem == null ? 0 : problem.retryAfterMs();
    }

    boolean isHeld() {
        return "lock_held".equals(code());
    }

    /** Returns whether the grant or its lease has ended. */
    boolean isEnded() {
        return "lease_not_found".equals(code()) || "not_holder".equals(code());
    }

    /** Returns the exception for a refusal. The action is a text such as "lock jobs/nightly". */
    LockdException toException(String action, Node node) {
        if (isHeld()) {
            return new LockHeldException(action + ": " + describeHolders(), problem.holders(), problem.job());
        }
        if ("superseded".equals(code())) {
            Wire.Successor by = problem.supersededBy();
            String rank = by != null && by.rank() != 0 ? "rank " + by.rank() + " of " : "";
            String name = by == null ? "a newer request" : quote(by.owner(), by.leaseId());
            return new SupersededException(action + ": superseded by " + rank + name);
        }
        return new LockdException(code(), action + ": " + (problem == null ? node + ": " : "") + detail);
    }

    private String describeHolders() {
        List<Holder> holders = problem.holders();
        if (holders.isEmpty()) {
            long closedForMs = problem.closedForMs();
            return closedForMs > 0 ? "closed by a lock-delay for " + closedForMs + " ms" : "others came first";
        }
        String first = "held by " + quote(holders.get(0).owner(), holders.get(0).leaseId());
        return problem.holdersCount() > 1 ? first + " and " + (problem.holdersCount() - 1) + " more" : first;
    }

    private static String quote(String owner, String leaseId) {
        return owner == null || owner.isEmpty() ? "the lease " + leaseId : Wire.JSON.toJson(owner);
    }
}
