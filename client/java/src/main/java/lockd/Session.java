package lockd;

import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** The parts of one client, from its construction until it is closed. */
final class Session {
    /** For how long closing waits for the work under locks to stop, and for their releases. */
    private static final long CLOSE_TIMEOUT_MS = 15_000;
    /** How soon closing notices that the thread of a lock has ended. */
    private static final long CLOSE_POLL_MS = 100;
    private static final int MAX_PARALLEL_RELEASES = 32;
    private static final int MAX_BLOCKING_RELEASES = 64;

    final String owner;
    final long ttlMs;
    final Transport transport;
    final Clock clock;
    final Threads threads;
    final Lifecycle lifecycle = new Lifecycle();
    final OutageWarnings outages;
    final Watchdog watchdog;
    final Renewer renewer;
    final Acquirer acquirer;
    final Lending lending;
    /** By namespace. */
    final Gates<String> releases = new Gates<>(MAX_BLOCKING_RELEASES);

    Session(Transport transport, String owner, long ttlMs) {
        this.owner = owner;
        this.ttlMs = ttlMs;
        this.transport = transport;
        clock = transport.clock;
        threads = transport.threads;
        outages = new OutageWarnings(clock, threads);
        watchdog = threads.add(new Watchdog(threads, clock));
        renewer = new Renewer(this);
        acquirer = new Acquirer(this);
        lending = new Lending(this);
    }

    /** See {@link LockdClient#close}. A second caller releases its own locks, for which the first is waiting. */
    void close() {
        if (transport.isClosed()) {
            return;
        }
        long endsAt = clock.now() + CLOSE_TIMEOUT_MS;
        lifecycle.stopAll();
        if (threads.events.isCurrent()) { // the work for which closing waits may stop only through a later listener
            Threads.newDaemon(Threads.GROUP, "lockd-close", this::close).start();
            return;
        }
        releaseUnattendedLocks(endsAt);
        finishClosing(endsAt);
    }

    private synchronized void finishClosing(long endsAt) {
        if (transport.isClosed()) {
            return;
        }
        while (clock.now() < endsAt && !Waits.uninterruptibly(CLOSE_POLL_MS, lifecycle::awaitIdle)) {
            releaseUnattendedLocks(endsAt);
        }
        List<String> left = watchdog.locks().stream().map(HeldLock::name).limit(10).toList();
        if (!left.isEmpty()) {
            threads.warn("the client is closed, but the work under these locks has not stopped, so they stay held "
                    + "until their TTL is over: " + String.join(", ", left));
        }
        transport.close();
        threads.close();
    }

    private void releaseUnattendedLocks(long endsAt) {
        Semaphore room = new Semaphore(MAX_PARALLEL_RELEASES);
        for (HeldLock lock : watchdog.locks()) {
            if (lock.isUsedByAnotherThread()) {
                continue;
            }
            if (!Waits.uninterruptibly(endsAt - clock.now(), ms -> room.tryAcquire(ms, TimeUnit.MILLISECONDS))) {
                return;
            }
            lock.closeInBackground().whenComplete((none, error) -> room.release());
        }
    }
}
