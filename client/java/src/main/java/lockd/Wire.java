package lockd;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.util.List;

/** The bodies of the REST API. A member that is null is absent. Those with a lease's secret must not be logged. */
final class Wire {
    static final Gson JSON = new GsonBuilder()
            .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
            .disableHtmlEscaping()
            .create();

    private Wire() {
    }

    static <T> List<T> listOf(List<T> items) {
        return items == null ? List.of() : List.copyOf(items);
    }

    static String duration(long millis) {
        return millis + "ms";
    }

    /** The response to an acquire. That for one lock has no list of grants, but the members of its only one. */
    record Acquired(
            String lease, long waitedMs, long expiresInMs, List<Granted> grants,
            String namespace, String lock, long token, List<Integer> slots, List<String> resources) {

        List<Granted> all() {
            return grants == null ? List.of(new Granted(namespace, lock, token, slots, resources)) : grants;
        }
    }

    record Granted(String namespace, String lock, long token, List<Integer> slots, List<String> resources) {
        Granted {
            slots = listOf(slots);
            resources = listOf(resources);
        }

        LockName name() {
            return new LockName(namespace, lock);
        }
    }

    record Token(String namespace, String lock, long token) {
    }

    /** Renews one lease, and gives it another TTL or checks its locks. */
    record Keepalive(String lease, String ttl, List<Token> locks) {
    }

    record Keepalives(List<String> leases) {
    }

    record Renewal(String code, String lease, String ttl, long expiresInMs, List<Loss> lost, int lostCount) {
        /** Returns the lease's TTL, which a node writes as "30s" or "1500ms". It is 0 if there is none. */
        long ttlMs() {
            if (ttl == null) {
                return 0;
            }
            return ttl.endsWith("ms")
                    ? Long.parseLong(ttl.replace("ms", "")) : Long.parseLong(ttl.replace("s", "")) * 1000;
        }

        boolean needsRetry() {
            return code != null && !"lease_not_found".equals(code);
        }
    }

    record Renewals(List<Renewal> results) {
    }

    record Loss(String reason) {
    }

    /** Has a token for the route of one lock, and locks for that of a multi-lock. */
    record Release(String lease, Long token, List<Token> locks, String lockDelay, Integer exitStatus, String reason) {
    }

    record Released(List<LockName> notHeld) {
    }

    record State(
            String namespace, String lock, List<Holder> holders, long holdersNext, int queueLength, long closedForMs,
            long index, Verdict job) {
    }

    record Verdict(boolean harmless, String detail, String recheck, long retryAfterMs) {
    }

    record Successor(String leaseId, String owner, long rank) {
    }

    record Problem(
            String code, String detail, long retryAfterMs, String quota, boolean forced,
            List<Holder> holders, int holdersCount, long closedForMs, Successor supersededBy, Verdict job) {

        Problem {
            holders = listOf(holders);
        }
    }
}
