package lockd;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * One or more locks that a call has acquired. The client renews them until {@link #close}. All methods are thread-safe.
 *
 * <p>A lock can be lost. If it cannot be renewed, the client says so before anyone else can get it. Choose how the work
 * learns of that: {@link #check} before each step, a listener with {@link #onLoss}, or an interrupt with {@link #run}.
 * A JVM can pause just after any check, so also send the {@link #token} with every write, and have the storage refuse a
 * smaller token than it has seen.
 *
 * <p>Acquire a lock once, and pass this object to your helpers, because a second exclusive call for the lock waits for
 * the first. Wait for all helpers before you close it.
 */
public final class HeldLock implements AutoCloseable {
    final Scope scope;
    /** For its task. It begins with its own scope. */
    final Chain chain;
    /** Null if all names are borrowed. */
    final Grant own;

    private final Session session;
    private final List<Grant> grants;
    /** Not the object itself, on which the application may synchronize. */
    private final Object monitor = new Object();
    private final List<LossListener> listeners = new ArrayList<>(0);

    private volatile Lifecycle.Work work;
    private volatile boolean isStopped;
    /** What has stopped the work, or null if closing the client has. */
    private volatile Grant lostGrant;
    /** Whether the interrupt and the listeners are on their way. */
    private volatile boolean isTold;
    private volatile boolean isClosed;
    private volatile Callback callback;
    private boolean hasTask;
    private boolean wasCloseCalled;
    /** At the watchdog. */
    private int slot;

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
        Chain chain = new Chain(scope, around);
        HeldLock lock = new HeldLock(chain, own);
        lock.scope.user = terms.isDetached ? null : Thread.currentThread();
        lock.work = lock.session.lifecycle.begin(() -> lock.stop(null));
        synchronized (lock.monitor) {
            lock.slot = lock.session.watchdog.add(lock);
        }
        if (lock.session.lifecycle.isClosing()) {
            lock.abandon();
            throw new ClientClosedException();
        }
        if (!terms.isDetached) {
            Chain.enter(chain);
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
        return !isClosed && !tellIfStopped(session.clock.nowOrLater());
    }

    /** Throws {@link LockLostException} unless {@link #isHeld}. */
    public void check() {
        String reason = isClosed
                ? Objects.requireNonNullElse(stopReason(), names() + " has been released") : whyStopped();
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
     * All listeners of a client share one thread, so they should only tell the work to stop. They are called after
     * the task of {@link #run} has been interrupted. One that throws OutOfMemoryError is called again, until it returns
     * or the lock is closed.
     */
    public void onLoss(Consumer<LockLostException> listener) {
        LossListener errand = new LossListener(this, Objects.requireNonNull(listener));
        tellIfStopped(session.clock.nowOrLater());
        synchronized (monitor) {
            if (isStopped) {
                session.threads.events.post(errand);
            } else {
                listeners.add(errand);
            }
        }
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
        reserveForTask();
        try (HeldLock lock = this) {
            Chain outer = Chain.ofThread();
            Callback running = beginCallback();
            try {
                Chain.enter(chain);
                check();
                T result = function.apply(lock);
                check();
                return result;
            } catch (Exception e) {
                if (e instanceof LockLostException || whyStopped() == null) {
                    throw e;
                }
                throw (LockLostException) new LockLostException(stopReason()).initCause(e);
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
        if (!isFirstClose()) {
            return;
        }
        if (!end()) { // closing the client has released it, while the work may have continued
            throw new LockLostException(Objects.requireNonNullElse(stopReason(), names() + " has been released"));
        }
        try {
            for (Grant grant : giveBack()) {
                new Release(session, grant).run();
            }
        } finally {
            work.end();
        }
        Grant lost = grants.stream().filter(grant -> grant.loss() != null).findFirst().orElse(null);
        if (lost != null) {
            noteLossAtClose(lost);
            throw new LockLostException(lost.loss());
        }
    }

    /** Returns the names and the tokens. */
    @Override
    public String toString() {
        return "HeldLock[" + names() + ", tokens " + tokens() + "]";
    }

    /**
     * Returns whether the work must stop, and tells it so unless that has been done. It does not block, needs no
     * memory, and runs no code of the application. After an error, the next call continues.
     */
    boolean tellIfStopped(long now) {
        for (int i = 0; i < grants.size() && !isStopped && !isClosed; i++) {
            if (!grants.get(i).check(now)) {
                stop(grants.get(i));
            }
        }
        if (isStopped && !isTold) {
            tell();
        }
        if (isStopped && callback != null) {
            callback.interruptNowIfCurrent();
        }
        return isStopped;
    }

    /** Lets a listener wait briefly until the task has its interrupt. */
    void awaitInterrupt() {
        if (callback != null) {
            callback.awaitInterrupt();
        }
    }

    /** Returns why the work must stop, or null. */
    String whyStopped() {
        tellIfStopped(session.clock.nowOrLater());
        return stopReason();
    }

    /** Is {@link #whyStopped} without a look at the deadlines. */
    String stopReason() {
        if (!isStopped) {
            return null;
        }
        return lostGrant == null ? "lost " + names() + ": the client is closing" : lostGrant.loss();
    }

    /** Returns whether another thread can be expected to close it. */
    boolean isUsedByAnotherThread() {
        Thread user = scope.user;
        return user != null && user != Thread.currentThread() && user.isAlive();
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
        if (!end()) {
            return Acquirer.IMMEDIATELY;
        }
        try {
            var releases = giveBack().stream().map(grant -> new Release(session, grant).start()).toList();
            return CompletableFuture.allOf(releases.toArray(new CompletableFuture<?>[0]));
        } finally {
            work.end();
        }
    }

    /** Ends the use of the locks, and needs no memory. It returns false if that has happened before. */
    private boolean end() {
        tellIfStopped(session.clock.nowOrLater());
        synchronized (monitor) {
            if (isClosed) {
                return false;
            }
            isClosed = true;
        }
        scope.end();
        session.watchdog.remove(slot);
        return true;
    }

    /** Returns the grants to release. */
    private List<Grant> giveBack() {
        List<Grant> unused = session.lending.giveBack(scope.claims);
        Chain.leaveClosed();
        return unused;
    }

    private void reserveForTask() {
        synchronized (monitor) {
            if (hasTask) {
                throw new IllegalStateException(names() + " can run only one task, because that closes it");
            }
            hasTask = true;
            scope.user = Thread.currentThread();
        }
    }

    private Callback beginCallback() {
        synchronized (monitor) {
            callback = Callback.begin();
            return callback;
        }
    }

    private boolean isFirstClose() {
        synchronized (monitor) {
            boolean isFirst = !wasCloseCalled;
            wasCloseCalled = true;
            return isFirst;
        }
    }

    /** The grant is null if the client is closing. */
    private void stop(Grant lost) {
        synchronized (monitor) {
            if (isStopped || isClosed) {
                return;
            }
            lostGrant = lost;
            isStopped = true;
            session.watchdog.wake();
            tell();
        }
    }

    /** The work is over, so nobody is told. */
    private void noteLossAtClose(Grant lost) {
        synchronized (monitor) {
            isTold |= !isStopped;
            lostGrant = lost;
            isStopped = true;
        }
    }

    private void tell() {
        synchronized (monitor) {
            if (isTold) {
                return;
            }
            if (callback != null) {
                callback.interrupt(session.threads.interrupts);
            }
            for (int i = 0; i < listeners.size(); i++) {
                session.threads.events.post(listeners.get(i));
            }
            isTold = true;
        }
    }

    private String names() {
        return LockName.join(scope.claims.stream().map(claim -> claim.name).toList());
    }
}
