package lockd;

import java.util.Map;

/** One call of {@link LockdClient#runJob}. */
final class Job {
    /** Bounds how long an outage delays a job that has its lock. */
    private static final long MAX_SHORTEN_WAIT_MS = 5000;
    private static final long MIN_RECHECK_PAUSE_MS = 50;
    /** Stands while the task runs, because closing the lock or the client in it releases with the current report. */
    private static final Grant.Report UNFINISHED = new Grant.Report(1, "the lock was released before the job ended");

    private final Session session;
    private final Want want;
    private final LockName name;

    Job(Session session, Want want) {
        this.session = session;
        this.want = want;
        name = want.names().get(0);
    }

    <E extends Exception> boolean run(LockTask<E> task) throws E, InterruptedException {
        HeldLock lock;
        try {
            lock = session.lending.lockAtCluster(want);
        } catch (LockHeldException refusal) {
            checkOtherRun(refusal);
            return false;
        }
        try {
            announceTtl(lock);
            lock.report(1, "the lock was lost before the start");
            lock.run(held -> runAndReport(held, task));
        } catch (VirtualMachineError e) { // before the task has begun, nothing else would close the lock
            lock.closeInBackground();
            throw e;
        }
        return true;
    }

    /** Until the lease has its real TTL, others could not notice a crash. An outage does not cancel the run, though. */
    private void announceTtl(HeldLock lock) throws InterruptedException {
        if (!lock.own.renewal.hasLongTtl) {
            return;
        }
        try {
            long waitMs = Math.min(MAX_SHORTEN_WAIT_MS, want.terms().ttlMs / 6);
            session.lifecycle.await(session.renewer.shortenTtl(lock.own), waitMs);
        } catch (InterruptedException | ClientClosedException e) {
            lock.report(1, "the job did not start");
            lock.abandon();
            throw e;
        }
    }

    /** A failure that the task has reported is kept. An exception's message is not, as it can contain secrets. */
    private <E extends Exception> void runAndReport(HeldLock lock, LockTask<E> task) throws E, InterruptedException {
        lock.own.report = UNFINISHED;
        try {
            task.run(lock);
        } catch (Throwable e) {
            boolean wasStopped = e instanceof InterruptedException || Thread.currentThread().isInterrupted()
                    || lock.whyStopped() != null;
            reportFailure(lock, wasStopped ? whyStopped(lock) : e.getClass().getName());
            if (want.terms().isRetryable && !wasStopped) {
                lock.own.holdUntil = 0;
            }
            throw e;
        }
        // A task that is told to stop may well return with half of its work done.
        if (lock.whyStopped() != null) {
            reportFailure(lock, whyStopped(lock));
        } else if (Thread.interrupted()) {
            reportFailure(lock, whyStopped(lock));
            throw new InterruptedException("job " + name + " was interrupted");
        } else if (lock.own.report == UNFINISHED) {
            lock.report(0);
        } else if (lock.own.report.status() != 0) {
            throw new LockdException("job_failed",
                    "job " + name + " has reported the status " + lock.own.report.status());
        }
    }

    private static String whyStopped(HeldLock lock) {
        return lock.own.loss() == null ? "cancelled" : "the lock was lost";
    }

    private static void reportFailure(HeldLock lock, String reason) {
        if (lock.own.report == UNFINISHED || lock.own.report.status() == 0) {
            lock.report(1, reason);
        }
    }

    /** Returns only if another run stands for this one (R48). Acquiring again could run the job twice. */
    private void checkOtherRun(LockHeldException refusal) throws InterruptedException {
        Wire.Verdict verdict = refusal.verdict();
        if (verdict == null) {
            throw new LockdException("no_verdict", refusal.getMessage() + "; the refusal does not say whether another "
                    + "run stands for this one: check that your proxy passes the header Lockd-Job");
        }
        while (verdict.recheck() != null) {
            session.lifecycle.sleep(Math.max(verdict.retryAfterMs(), MIN_RECHECK_PAUSE_MS));
            verdict = recheck(verdict.recheck());
        }
        if (!verdict.harmless()) {
            throw new JobBlockedException("job " + name + " did not run: " + verdict.detail());
        }
    }

    private Wire.Verdict recheck(String header) throws InterruptedException {
        var request = new Request<>(name.path(""), name.namespace(), Map.of("Lockd-Job", header), null, 0,
                Wire.State.class, state -> state.job() != null);
        String action = "job " + name + " did not run: cannot tell whether the other run is alive";
        try {
            return Retry.start(session, () -> action, request, session.clock.now() + want.maxOutageAtStartMs())
                    .await().job();
        } catch (ClientClosedException e) {
            throw e;
        } catch (LockdException e) {
            throw new JobBlockedException(e.getMessage());
        }
    }
}
