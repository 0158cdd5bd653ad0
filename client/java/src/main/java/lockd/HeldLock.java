package lockd;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

/**
 * One or more locks that a call has acquired. The client renews them until {@link #close}. All methods are thread-safe.
 *
 * <p>A lock can be lost. If it cannot be renewed, the client says so before anyone else can get it. Choose how the work
 * learns of that: {@link #check} before each step, a listener with {@link #onLoss}, or an interrupt with {@link #run}.
 * A JVM can pause just after any check, so also send the {@link #token} with every write, and have the storage refuse a
 * smaller token than it has seen.
 */
public final class HeldLock implements AutoCloseable {
    final Scope scope;
    /** For its task, and for the calls that name it. It begins with its own scope. */
    final Chain chain;
    /** Null if all names are borrowed. */
    final Grant own;

    private final Session session;
    private final List<Grant> grants;
    /** Not the object itself, on which the application may synchronize. */
    private final Object monitor = new Object();
    private final List<Consumer<LockLostException>> listeners = new ArrayList<>(0);
    private final AtomicBoolean wasCloseCalled = new AtomicBoolean();

    private volatile Lifecycle.Work work;
    /** Why the work must stop, or null. */
    private volatile String stopReason;
    private volatile boolean isClosed;
    private Callback callback;

    private HeldLock(Chain chain, Grant own) {
        this.chain = chain;
        this.own = own;
        scope = chain.scope;
        session = scope.session;
        grants = scope.claims.size() == 1
                ? List.of(scope.claims.get(0).grant)
                : scope.claims.stream().map(claim -> claim.grant).distinct().toList();
    }

    /** Makes a lock, which encloses the calls of this thread together with the chain around, unless it is detached. */
    static HeldLock open(Scope scope, Chain around, Grant own, Terms terms) {
        Chain chain = new Chain(scope, Chain.isOnlyInsideNamed(terms) ? terms.inside.chain : around);
        HeldLock lock = new HeldLock(chain, own);
        lock.scope.user = terms.isDetached ? null : Thread.currentThread();
        lock.grants.forEach(grant -> grant.users.add(lock));
        lock.work = lock.session.lifecycle.begin(() -> lock.stop("lost " + lock.names() + ": the client is closing"));
        lock.session.locks.add(lock);
        if (lock.session.lifecycle.isClosing()) {
            lock.abandon();
            throw new ClientClosedException();
        }
        if (!terms.isDetached) {
            Chain.enter(new Chain(scope, around));
        }
        return lock;
    }

    /** Returns the full name of the first lock. After {@link LockdClient#lockAny}, that is the one that was granted. */
    public String name() {
        return scope.claims.get(0).name.toString();
    }

    /** Returns the fencing token of the first lock. Each grant of a lock has a greater one than the last. */
    public long token() {
        return scope.claims.get(0).lock.token();
    }

    /** Returns the fencing token of each lock, in the order of the names. */
    public List<Long> tokens() {
        return scope.claims.stream().map(claim -> claim.lock.token()).toList();
    }

    /** Returns a number from 0 for each permit, with {@link Options#slots} or {@link Options#pool}. */
    public List<Integer> slots() {
        return scope.claims.stream().flatMap(claim -> claim.lock.slots().stream()).toList();
    }

    /** Returns the resources of a pool. After {@link LockdClient#lockAny}, it has the lock without its namespace. */
    public List<String> resources() {
        if (own != null && own.wasAny) {
            return List.of(own.locks.get(0).lock());
        }
        return scope.claims.stream().flatMap(claim -> claim.lock.resources().stream()).toList();
    }

    /** Returns the id under which others see the lease, as in {@link Holder#leaseId}. It is no secret. */
    public String leaseId() {
        return grants.get(0).leaseId();
    }

    /** Returns whether the work may continue. It reads only a clock, and is right even just after a JVM pause. */
    public boolean isHeld() {
        return !isClosed && whyStopped() == null;
    }

    /** Throws {@link LockLostException} unless {@link #isHeld}. */
    public void check() {
        String reason = isClosed
                ? Objects.requireNonNullElse(stopReason, names() + " has been released") : whyStopped();
        if (reason != null) {
            throw new LockLostException(reason);
        }
    }

    /** Returns for how long the work may continue even if no renewal succeeds. It is zero unless {@link #isHeld}. */
    public Duration remaining() {
        long deadline = grants.stream().mapToLong(Grant::deadline).min().orElseThrow();
        return Duration.ofMillis(isHeld() ? Math.max(deadline - session.clock.now(), 0) : 0);
    }

    /**
     * Adds a listener that is called once if the lock is lost before it is closed, also if that has already happened.
     * All listeners of a client share one thread, so they should only tell the work to stop.
     */
    public void onLoss(Consumer<LockLostException> listener) {
        Objects.requireNonNull(listener);
        whyStopped();
        synchronized (monitor) {
            if (stopReason == null) {
                listeners.add(listener);
                return;
            }
        }
        notifyListener(listener);
    }

    /**
     * Sets how the work has ended, for the lock's history. The last call counts, so report 1 before the work, and 0
     * after it. A status outside 0 to 255 becomes 255. The report of a borrower has no effect.
     */
    public void report(int exitStatus) {
        report(exitStatus, "");
    }

    /** Is {@link #report(int)} with a reason, which everybody who may read the lock can see. */
    public void report(int exitStatus, String reason) {
        if (own != null && !isClosed) {
            own.report = new Grant.Report(exitStatus, reason);
        }
    }

    /**
     * Runs a task in this thread, and then closes the lock. If the lock is lost, the thread is interrupted, and this
     * throws {@link LockLostException} however the task ends. That interrupt does not outlive the task.
     *
     * @throws InterruptedException if the task does so after an interrupt from elsewhere
     */
    public <E extends Exception> void run(LockTask<E> task) throws E, InterruptedException {
        call(lock -> {
            task.run(lock);
            return null;
        });
    }

    /** Is {@link #run} for a function, and returns its result. */
    public <T, E extends Exception> T call(LockFunction<T, E> function) throws E, InterruptedException {
        Callback running = beginCallback();
        try (HeldLock lock = this) {
            Chain outer = Chain.enter(chain);
            try {
                check();
                T result = function.apply(lock);
                check();
                return result;
            } catch (Exception e) {
                if (e instanceof LockLostException || whyStopped() == null) {
                    throw e;
                }
                throw (LockLostException) new LockLostException(stopReason).initCause(e);
            } finally {
                running.end();
                Chain.enter(outer);
            }
        }
    }

    /**
     * Releases the locks, once their borrowers have ended too. Stop the work first. It also works in an interrupted
     * thread. If no node confirms the release, the client only warns, and the lock stays held until its TTL is over. A
     * second call does nothing.
     *
     * @throws LockLostException if the lock was not held throughout
     */
    @Override
    public void close() {
        if (wasCloseCalled.getAndSet(true)) {
            return;
        }
        List<Grant> unused = end();
        if (unused == null) { // closing the client has released it, while the work may have continued
            throw new LockLostException(Objects.requireNonNullElse(stopReason, names() + " has been released"));
        }
        String loss = grants.stream().map(Grant::loss).filter(Objects::nonNull).findFirst().orElse(null);
        try {
            for (Grant grant : unused) {
                new Release(session, grant).run();
                loss = loss == null ? grant.loss() : loss;
            }
        } finally {
            work.end();
        }
        if (loss != null) {
            stopReason = loss;
            throw new LockLostException(loss);
        }
    }

    /** Returns the names and the tokens. */
    @Override
    public String toString() {
        return "HeldLock[" + names() + ", tokens " + tokens() + "]";
    }

    /** Tells the work to stop. It does not block, and runs no code of the application. */
    void stop(String reason) {
        session.threads.timers.execute(() -> session.turns.wake(scope.claims));
        synchronized (monitor) {
            if (stopReason != null || isClosed) {
                return;
            }
            stopReason = reason;
            listeners.forEach(this::notifyListener);
            if (callback != null) {
                callback.interrupt();
            }
        }
    }

    /** Returns why the work must stop, or null. */
    String whyStopped() {
        for (Grant grant : grants) {
            if (!isClosed && !grant.check() && stopReason == null) {
                stop(grant.loss());
            }
        }
        return stopReason;
    }

    boolean isUsedByAnotherThread() {
        Thread user = scope.user;
        return user != null && user != Thread.currentThread();
    }

    /** Releases a lock whose work has not begun. It leaves the rest of a minimum hold to others. */
    void abandon() {
        if (own != null) {
            own.holdUntil = 0;
        }
        CompletableFuture<Void> released = closeInBackground();
        Waits.uninterruptibly(Attempts.HEDGE_DELAY_MS, ms -> Waits.await(released, ms));
    }

    CompletableFuture<Void> closeInBackground() {
        List<Grant> unused = end();
        if (unused == null) {
            return Acquirer.IMMEDIATELY;
        }
        var releases = unused.stream().map(grant -> new Release(session, grant).start()).toList();
        work.end();
        return CompletableFuture.allOf(releases.toArray(new CompletableFuture<?>[0]));
    }

    /** Ends the use of the locks, and returns the grants to release. It returns null if that has happened before. */
    private List<Grant> end() {
        whyStopped();
        synchronized (monitor) {
            if (isClosed) {
                return null;
            }
            isClosed = true;
        }
        scope.end();
        Chain.leaveClosed();
        grants.forEach(grant -> grant.users.remove(this));
        session.locks.remove(this);
        return session.turns.giveBack(scope.claims);
    }

    private Callback beginCallback() {
        synchronized (monitor) {
            if (callback != null) {
                throw new IllegalStateException(names() + " can run only one task, because that closes it");
            }
            scope.user = Thread.currentThread();
            callback = Callback.begin();
            return callback;
        }
    }

    private void notifyListener(Consumer<LockLostException> listener) {
        session.threads.events.execute(() -> listener.accept(new LockLostException(stopReason)));
    }

    private String names() {
        return LockName.join(scope.claims.stream().map(claim -> claim.name).toList());
    }
}
