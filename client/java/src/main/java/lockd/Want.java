package lockd;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/**
 * What one call asks for.
 *
 * @param isAny whether one of the names will do
 * @param terms with the client's TTL and owner, if the call has none
 */
record Want(List<LockName> names, boolean isAny, Terms terms) {
    static final long DEFAULT_MAX_OUTAGE_MS = 10_000;

    private static final int MAX_NAMES = 64;
    private static final int MAX_SLOTS = 64;

    /** Checks the arguments of a call. */
    static Want of(Session session, List<String> texts, boolean isAny, Options options) {
        Terms terms = Objects.requireNonNull(options, "options").terms.clone();
        terms.ttlMs = terms.ttlMs == 0 ? session.ttlMs : terms.ttlMs;
        terms.owner = Objects.requireNonNullElse(terms.owner, session.owner);
        List<LockName> names = new ArrayList<>(texts.size());
        texts.forEach(text -> names.add(LockName.parse(text)));
        Want want = new Want(isAny ? shuffled(names) : names, isAny, terms);
        want.checkNames();
        want.checkPermits();
        return want;
    }

    /** The cluster grants the first free lock, so in a fixed order a broken first device would get every job. */
    private static List<LockName> shuffled(List<LockName> names) {
        List<LockName> distinct = new ArrayList<>(new LinkedHashSet<>(names));
        Collections.shuffle(distinct);
        return distinct;
    }

    private void checkNames() {
        Checks.require(!names.isEmpty() && names.size() <= MAX_NAMES, "name from 1 to 64 locks");
        Checks.require(names.size() == 1 || new HashSet<>(names).size() == names.size(), "a lock is named twice");
        Checks.require(!terms.supersedes || names.size() == 1 && !isAny, "supersede and rank need a single lock");
        if (isAny) {
            Checks.require(terms.mode == Mode.EXCLUSIVE, "lockAny takes an exclusive lock");
            Checks.require(names.stream().allMatch(name -> name.namespace().equals(namespace())),
                    "the locks of lockAny must be in one namespace");
        }
    }

    private void checkPermits() {
        if (terms.mode != Mode.PERMIT) {
            Checks.require(terms.permits == null && !terms.hasSlots, "permits and slots need a semaphore or a pool");
            return;
        }
        int permits = Objects.requireNonNullElse(terms.permits, 1);
        boolean isPool = terms.pool != null;
        Checks.require(permits <= (isPool ? terms.pool.size() : terms.limit), "the lock has fewer permits than that");
        Checks.require(permits <= MAX_SLOTS || !isPool && !terms.hasSlots, "one call can get at most 64 slots");
    }

    /** Returns the namespace of the lease, whose leader serves the acquire. */
    String namespace() {
        return names.get(0).namespace();
    }

    Want withNames(List<LockName> others) {
        return new Want(others, false, terms);
    }

    /** Returns the text for messages, such as "lock jobs/nightly". */
    String action() {
        return (isAny ? "lock any of " : "lock ") + LockName.join(names);
    }

    /** Returns for how long after its wait the call tries to reach the cluster. */
    long maxOutageAtStartMs() {
        long limit = terms.maxOutageMs == 0 ? DEFAULT_MAX_OUTAGE_MS : terms.maxOutageMs;
        boolean isLikeJob = terms.holdMs > 0 && terms.waitMs == 0 && terms.mode == Mode.EXCLUSIVE;
        // A grant after the hold of another host's run would run the job twice.
        return isLikeJob ? Math.min(limit, Math.max(terms.holdMs / 2, DEFAULT_MAX_OUTAGE_MS)) : limit;
    }

    /**
     * Returns an acquire.
     *
     * @param heldLeases the ids of the enclosing locks' leases, for the report of deadlocks
     */
    Request<Wire.Acquired> request(String key, long waitMs, String heldLeases) {
        JsonObject body = new JsonObject();
        body.addProperty("ttl", Wire.duration(Math.max(terms.ttlMs, terms.holdMs))); // a hold outlasts a crash
        body.addProperty("wait", Wire.duration(waitMs));
        body.addProperty("owner", terms.owner);
        if (!terms.metadata.isEmpty()) {
            body.add("metadata", Wire.JSON.toJsonTree(terms.metadata));
        }
        boolean isSingle = names.size() == 1 && !isAny;
        if (isSingle) {
            addMode(body);
            body.addProperty("supersede", terms.supersedes ? true : null);
            body.addProperty("rank", terms.rank);
        } else {
            body.add("locks", locks());
            body.addProperty("any", isAny);
        }
        Map<String, String> headers = new HashMap<>();
        headers.put("Idempotency-Key", key);
        if (waitMs > 0 && !heldLeases.isEmpty()) {
            headers.put("Lockd-Holding", heldLeases);
        }
        if (terms.isJob) {
            headers.put("Lockd-Job", "hold=" + Wire.duration(terms.holdMs));
        }
        String path = isSingle ? names.get(0).path("/acquire") : "/v1/multilock/acquire";
        return new Request<>(path, namespace(), headers, Wire.JSON.toJson(body), waitMs, Wire.Acquired.class,
                this::isMet);
    }

    private JsonArray locks() {
        JsonArray locks = new JsonArray();
        for (LockName name : names) {
            JsonObject lock = Wire.JSON.toJsonTree(name).getAsJsonObject();
            addMode(lock);
            locks.add(lock);
        }
        return locks;
    }

    private void addMode(JsonObject to) {
        if (terms.mode == Mode.EXCLUSIVE) {
            return;
        }
        to.add("mode", Wire.JSON.toJsonTree(terms.mode));
        to.addProperty("limit", terms.limit);
        to.addProperty("permits", terms.permits);
        to.addProperty("slots", terms.hasSlots ? true : null);
        to.add("pool", Wire.JSON.toJsonTree(terms.pool));
    }

    /** Returns whether a response grants exactly what was wanted. A proxy may have changed the request. */
    private boolean isMet(Wire.Acquired response) {
        List<Wire.Granted> granted = grantedLocks(response);
        int wanted = isAny ? 1 : names.size();
        return response.lease() != null && granted.size() == wanted && response.all().size() == wanted;
    }

    /** Returns the wanted locks that a response has, in the order of the names. */
    List<Wire.Granted> grantedLocks(Wire.Acquired response) {
        List<Wire.Granted> all = response.all();
        List<Wire.Granted> found = new ArrayList<>(all.size());
        for (LockName name : names) {
            all.stream().filter(lock -> lock.token() > 0 && lock.name().equals(name)).findFirst().ifPresent(found::add);
        }
        return found;
    }
}
