package lockd;

import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;

/**
 * A client of a lockd cluster. Create one, and share it in the whole program. It renews its locks in the background,
 * and fails over between the nodes.
 *
 * <p>A name is a namespace, a slash and the lock's name, such as {@code jobs/nightly}. A name without a slash is in the
 * namespace {@code default}.
 *
 * <p>A call that fails for another reason than a busy lock throws a plain {@link LockdException}. Interrupting a call
 * withdraws its request.
 */
public final class LockdClient implements AutoCloseable {
    private final Session session;

    LockdClient(Session session) {
        this.session = session;
    }

    /**
     * Returns a client with the addresses and credentials in {@code LOCKD_CLIENT_DIR}, {@code LOCKD_ADDR} and the
     * other variables. It sends no request yet.
     *
     * @throws IllegalArgumentException if a variable or one of its files is malformed
     * @throws IllegalStateException if Gson is older than 2.10
     */
    public static LockdClient fromEnvironment() {
        return builder().build();
    }

    /** Returns a builder whose settings replace those of the variables. */
    public static LockdClientBuilder builder() {
        return new LockdClientBuilder(System.getenv(), new Clock());
    }

    /** Waits for an exclusive lock without a limit. */
    public HeldLock lock(String name) throws InterruptedException {
        return lock(name, Options.defaults());
    }

    /**
     * Waits for a lock.
     *
     * @throws LockHeldException if others still have it at the end of a limited wait
     * @throws SupersededException if a newer call has taken the place of a superseding one
     */
    public HeldLock lock(String name, Options options) throws InterruptedException {
        return lockAll(List.of(name), options);
    }

    /** Returns an exclusive lock if it is free, and nothing if others have it. */
    public Optional<HeldLock> tryLock(String name) throws InterruptedException {
        return tryLock(name, Options.defaults());
    }

    /** Is {@link #lock} with an empty result for a busy lock. It waits only if the options limit the wait. */
    public Optional<HeldLock> tryLock(String name, Options options) throws InterruptedException {
        Options limited = options.terms.waitMs == Clock.NEVER ? options.with(t -> t.waitMs = 0) : options;
        try {
            return Optional.of(lock(name, limited));
        } catch (LockHeldException e) {
            return Optional.empty();
        }
    }

    /** Waits for up to 64 locks, and acquires all of them or none. */
    public HeldLock lockAll(List<String> names, Options options) throws InterruptedException {
        return session.lending.lock(check(Want.of(session, names, false, options)));
    }

    /** Waits for any one of up to 64 exclusive locks in one namespace. {@link HeldLock#name} says which it has got. */
    public HeldLock lockAny(List<String> names, Options options) throws InterruptedException {
        return session.lending.lock(check(Want.of(session, names, true, options)));
    }

    /**
     * Runs a scheduled job on only one of the hosts that start it at about the same time. It waits for the cluster in
     * an outage, but never for the lock. If another run has it, this returns when that run has shown that it is alive,
     * usually within ten seconds. Let every exception reach your scheduler, or nobody learns that the job was not done.
     *
     * <p>The task runs as in {@link HeldLock#run}. The history records a success only if it returns normally, was not
     * interrupted, and has kept its lock. For an exception, it records the class but not the message.
     *
     * <p><b>The task must finish its work before it returns.</b> The client sees neither a future that it leaves
     * unfinished, nor a transaction that commits after this call. So wait for futures in the task, and begin and commit
     * the transaction there.
     *
     * @return true if the job has succeeded here, and false if another run has succeeded, or has the lock and is alive
     * @throws JobBlockedException if the job did not run, and no other run can be relied on either
     * @throws LockLostException if the job has lost its lock
     */
    public <E extends Exception> boolean runJob(String name, JobOptions options, LockTask<E> task)
            throws E, InterruptedException {
        Objects.requireNonNull(task);
        return new Job(session, check(Want.of(session, List.of(name), false, options.startingNow()))).run(task);
    }

    /** Is {@link #lead(String, Options, LockTask)} with the default options. */
    public <E extends Exception> void lead(String name, LockTask<E> task) throws E, InterruptedException {
        lead(name, Options.defaults(), task);
    }

    /**
     * Campaigns for a name until the client is closed, and runs the task whenever it leads. The task runs as in
     * {@link HeldLock#run}, and must return soon after it is interrupted. Whenever it returns, the next candidate takes
     * over, and this one joins the queue again. If the task fails while it still leads, this throws its exception.
     *
     * <p>If the lock cannot be renewed, the task is interrupted five seconds before a successor can start, or a sixth
     * of the TTL if that is less. Each step of the task should be shorter.
     *
     * @param options may have a TTL, an owner, and metadata such as the leader's address
     */
    public <E extends Exception> void lead(String name, Options options, LockTask<E> task)
            throws E, InterruptedException {
        new Campaign(session, name, options).run(Objects.requireNonNull(task));
    }

    /** Reads a lock. It keeps trying for ten seconds while no node responds. */
    public LockState state(String name) throws InterruptedException {
        return new StateReader(session, LockName.parse(name)).read();
    }

    /**
     * Calls the listener in this thread with a lock's state, and again after each change, until the client is closed.
     * It keeps trying while no node responds. It can skip brief states, and repeat that of a free lock.
     */
    public void watch(String name, Consumer<LockState> listener) throws InterruptedException {
        new StateReader(session, LockName.parse(name)).watch(Objects.requireNonNull(listener));
    }

    /**
     * Ends all waits, releases the locks, and stops the client's threads. It is safe in a shutdown hook.
     *
     * <p>Each lock first counts as lost, so that its work stops. A lock that another thread has acquired is released
     * when that thread closes it. After 15 seconds the client stops waiting for that, and such a lock expires. The
     * locks of the calling thread, those of a thread that has ended, and {@link Options#detached} ones are released
     * immediately: stop their work first. In a listener it only begins all this, and returns.
     */
    @Override
    public void close() {
        session.close();
    }

    /** Returns the addresses, without passwords. */
    @Override
    public String toString() {
        return "LockdClient" + session.transport.nodes.all();
    }

    private Want check(Want want) throws InterruptedException {
        session.lifecycle.checkOpen();
        if (Thread.interrupted()) {
            throw new InterruptedException(want.action() + ": the thread is interrupted");
        }
        return want;
    }
}
