package lockd;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * How a call acquires its locks. Options are immutable, so each method returns a copy, and threads can share them.
 *
 * <pre>{@code
 * Options.ofWait(Duration.ofSeconds(5)).shared().ttl(Duration.ofMinutes(1))
 * }</pre>
 */
public final class Options {
    private static final int MAX_LIMIT = 1_000_000;
    private static final int MAX_POOL_SIZE = 1024;
    private static final int MAX_RESOURCE_BYTES = 128;
    private static final long MAX_RANK = (1L << 53) - 1;
    private static final Options DEFAULTS = new Options(new Terms());

    /** Never changes after the constructor. */
    final Terms terms;

    private Options(Terms terms) {
        this.terms = terms;
    }

    /** Returns the options of an exclusive lock for which the call waits without a limit. */
    public static Options defaults() {
        return DEFAULTS;
    }

    /** Returns the default options with {@link #waitFor}. */
    public static Options ofWait(Duration wait) {
        return DEFAULTS.waitFor(wait);
    }

    /**
     * Limits the wait. If others still have the lock then, the call throws {@link LockHeldException}. With zero, it
     * only tries the lock.
     */
    public Options waitFor(Duration wait) {
        long millis = Checks.millis("the wait", wait);
        return with(t -> t.waitMs = millis);
    }

    /** Shares the lock with other readers. */
    public Options shared() {
        return withMode(Mode.SHARED, t -> { });
    }

    /** Acquires a permit of a semaphore that has this many. All callers must name the same limit. */
    public Options semaphore(int limit) {
        Checks.require(limit >= 1 && limit <= MAX_LIMIT, "the limit must be from 1 to " + MAX_LIMIT);
        return withMode(Mode.PERMIT, t -> t.limit = limit);
    }

    /** Acquires one of these resources: see {@link HeldLock#resources()}. All callers must name the same list. */
    public Options pool(List<String> resources) {
        List<String> copy = List.copyOf(resources);
        Checks.require(!copy.isEmpty() && copy.size() <= MAX_POOL_SIZE && new HashSet<>(copy).size() == copy.size(),
                "a pool needs from 1 to " + MAX_POOL_SIZE + " resources, and each must have its own name");
        for (String name : copy) {
            Checks.text("the name of a resource", name, MAX_RESOURCE_BYTES);
            Checks.require(!name.isEmpty() && !name.contains(",") && name.equals(name.strip()),
                    "the name of a resource must not be empty, and have no comma and no space at either end");
        }
        return withMode(Mode.PERMIT, t -> t.pool = copy);
    }

    /** Acquires this many permits or resources together, instead of one. It needs a semaphore or a pool. */
    public Options permits(int permits) {
        Checks.require(permits >= 1, "the number of permits must be at least 1");
        return with(t -> t.permits = permits);
    }

    /** Numbers the permits, so that no two holders have the same {@link HeldLock#slots()}. It needs a semaphore. */
    public Options slots() {
        return with(t -> t.hasSlots = true);
    }

    /**
     * Takes the place of an older call with this option that still waits for the lock, which then ends with
     * {@link SupersededException}. It needs a single lock.
     */
    public Options supersede() {
        return with(t -> t.supersedes = true);
    }

    /** Supersedes by a number, such as that of a build. The greatest rank of the last 24 hours wins. */
    public Options rank(long rank) {
        Checks.require(rank >= 1 && rank <= MAX_RANK, "the rank must be from 1 to " + MAX_RANK);
        return supersede().with(t -> t.rank = rank);
    }

    /** Sets for how long the lock outlives a crashed holder, from a second to a day. It replaces the client's TTL. */
    public Options ttl(Duration ttl) {
        long millis = Checks.ttl(ttl);
        return with(t -> t.ttlMs = millis);
    }

    /** Keeps others out for at least this time after the grant, even if the lock is released sooner. At most a day. */
    public Options hold(Duration hold) {
        long millis = Checks.hold(hold);
        return with(t -> t.holdMs = millis);
    }

    /** Sets the text that names the holder to others. It replaces the client's owner. */
    public Options owner(String owner) {
        Checks.owner(owner);
        return with(t -> t.owner = owner);
    }

    /** Adds keys and values, up to 4 KiB in all. Everybody who may read the lock sees them. */
    public Options metadata(Map<String, String> metadata) {
        Map<String, String> all = new HashMap<>(terms.metadata);
        all.putAll(metadata);
        Map<String, String> copy = Checks.metadata(all);
        return with(t -> t.metadata = copy);
    }

    /**
     * Sets for how long after its wait the call keeps trying while no node serves it, instead of ten seconds. It also
     * limits how long the release blocks; the client completes that in the background. A web server should set a short
     * limit, at the price that calls can fail during an election. A client's first call gets at least three seconds,
     * because the JVM has yet to load TLS.
     */
    public Options maxOutage(Duration maxOutage) {
        long millis = Checks.positiveMillis("the limit for outages", maxOutage);
        return with(t -> t.maxOutageMs = millis);
    }

    /**
     * Lets the thread that holds a lock acquire it again, where you cannot pass the {@link HeldLock} to a helper. The
     * call borrows the lock: it sends no request, and uses the grant of an enclosing call of the same client, which is
     * its lender. A call is enclosed by the locks that its thread has acquired and not yet closed. Without a lender, it
     * is an ordinary call.
     *
     * <p>A borrower has the lender's fencing token and is lost with it, and the lock is released after its last user.
     * The call fails if it wants a shared lock exclusively, or an exclusively held lock together with further locks.
     * Permits, pools, minimum holds, superseding calls, leaders, jobs and {@link LockdClient#lockAny} never borrow.
     *
     * <p>An exclusive lock has one borrower at a time. While a {@link #detached} borrower or another thread has it, a
     * further call throws {@link IllegalStateException}.
     *
     * <p>If the enclosing lock is lost, the call throws {@link LockLostException}, because a new token would let
     * stale work pass the fence. Once that lock is closed, the call acquires as usual.
     *
     * <p><b>Do not use this option in a coroutine or a ForkJoinPool. Pass the lock to your helpers there.</b> Parallel
     * streams and CompletableFuture use such a pool. While a task joins another, its thread may run an unrelated one.
     * That task would borrow the locks of the unfinished one, just as it would enter its {@code synchronized} blocks.
     */
    public Options reentrant() {
        return with(t -> t.isReentrant = true);
    }

    /**
     * Keeps the lock apart from the calling thread, for work that continues in another thread or in a coroutine.
     * Otherwise the thread's next {@link #reentrant} call would borrow it. During {@link HeldLock#run}, even a
     * detached lock encloses the calls of its thread, including those of the tasks that a ForkJoinPool runs there.
     * Closing the client releases a detached lock without waiting for its user.
     */
    public Options detached() {
        return with(t -> t.isDetached = true);
    }

    private Options withMode(Mode mode, Consumer<Terms> change) {
        Checks.require(terms.mode == Mode.EXCLUSIVE, "give only one of shared, semaphore and pool");
        return with(change.andThen(t -> t.mode = mode));
    }

    Options with(Consumer<Terms> change) {
        Terms copy = terms.clone();
        change.accept(copy);
        return new Options(copy);
    }
}
