package lockd;

import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import lockd.Attempts.Attempt;

/**
 * One wait for locks: overlapping requests with one Idempotency-Key, which share one place in the queue. It runs in the
 * caller's thread. Other threads only put events into its queue.
 *
 * <p>Unless it returns a grant, it withdraws the key whenever a request may still be granted. Closing the connections
 * is not enough: a proxy may keep its own open, or the locks may have been granted at that very moment.
 */
final class Acquisition {
    private static final long WITHDRAW_TIMEOUT_MS = 5000;
    /** The hidden grant of a call with a hold would pass for a running job, so it is worth retrying for longer. */
    private static final long KEY_LIFETIME_MS = 120_000;
    /** For how long an interrupted thread waits for its withdrawal, because the program may be about to exit. */
    private static final long INTERRUPTED_WAIT_MS = 1000;
    /** While other requests keep the place, retries must come soon enough to take over. */
    private static final long MAX_HANDOVER_PAUSE_MS = 1000;

    /** Completes when the wait is over, and its key is withdrawn if that was needed. */
    final CompletableFuture<Void> settled = new CompletableFuture<>();

    private final Session session;
    private final Want want;
    private final String heldLeases;
    private final long giveUpAt;
    private final long hedgeDelayMs;
    private final BlockingQueue<Event> events = new LinkedBlockingQueue<>();

    private WaitPlan plan;
    private volatile String key = Request.newKey();
    private Attempts<Wire.Acquired> attempts;
    private Attempt<Wire.Acquired> newest;
    private long sendAt;
    /** Whether a request under this key has failed, or may have been copied, so that it could still be granted. */
    private boolean isInDoubt;
    /** When the first such request was sent. */
    private long doubtedSince = Clock.NEVER;
    /** Until when the key was certainly not superseded. */
    private long confirmedAt;
    /** When a node last seemed to have the call in its queue, or the call began. */
    private long servedAt;

    /** The end of an attempt, or else a reason to give up. */
    private record Event(Attempt<Wire.Acquired> ended, LockdException stop) {
    }

    Acquisition(Session session, Want want, long end, String heldLeases) {
        this.session = session;
        this.want = want;
        this.heldLeases = heldLeases;
        giveUpAt = end + Math.max(want.maxOutageAtStartMs(), session.transport.isWarm ? 0 : Attempts.TIMEOUT_MS);
        hedgeDelayMs = Math.min(Attempts.HEDGE_DELAY_MS, want.maxOutageAtStartMs() / 2);
        servedAt = session.clock.now();
        confirmedAt = servedAt;
        // A superseding wait must not turn into a try, which supersedes nothing.
        boolean mustWait = want.terms().supersedes && want.terms().waitMs > 0;
        plan = WaitPlan.of(servedAt, mustWait ? Math.max(end, servedAt + 1) : end, want.terms());
        attempts = new Attempts<>(session.transport);
        isInDoubt = mustWait; // see SupersedeOrder
    }

    /** Ends the wait from another thread. */
    void stop(LockdException reason) {
        events.add(new Event(null, reason));
    }

    /** Returns the acquire with another wait. Only a superseding one may differ in that from its first copy. */
    Request<Wire.Acquired> request(long waitMs) {
        return want.request(key, waitMs, heldLeases);
    }

    long giveUpAt() {
        return giveUpAt;
    }

    /**
     * Waits for the locks.
     *
     * @param mayBegin no request is sent before this has completed
     */
    Grant run(CompletableFuture<?> mayBegin) throws InterruptedException {
        Lifecycle.Work work = session.lifecycle.begin(() -> stop(new ClientClosedException()));
        try {
            if (!mayBegin.isDone()) {
                session.lifecycle.await(mayBegin, giveUpAt - session.clock.now());
            }
            Grant grant = awaitGrant();
            attempts.cancel();
            settled.complete(null);
            return grant;
        } catch (InterruptedException e) {
            giveUp();
            Waits.uninterruptibly(INTERRUPTED_WAIT_MS, ms -> Waits.await(settled, ms));
            throw e;
        } catch (RuntimeException | Error e) {
            giveUp();
            throw e;
        } finally {
            work.end();
        }
    }

    private Grant awaitGrant() throws InterruptedException {
        while (true) {
            long now = session.clock.now();
            long wakeAt = Math.min(Math.min(sendAt, cutAt()), giveUpAt);
            // The queue's timer stands still while the machine sleeps.
            Event event = events.poll(Math.min(wakeAt - now, 1000), TimeUnit.MILLISECONDS);
            if (event != null && event.stop() != null) {
                throw event.stop();
            }
            Grant grant = event == null ? null : handle(event.ended());
            if (grant != null) {
                return grant;
            }
            if (event == null) {
                doWhatIsDue(session.clock.now());
            }
        }
    }

    private void doWhatIsDue(long now) throws InterruptedException {
        if (now >= giveUpAt) {
            throw attempts.notServed(want.action());
        }
        if (now >= cutAt()) {
            endWithTry();
        } else if (now >= sendAt) {
            send(now);
        }
    }

    private void send(long now) {
        long waitMs = plan.requestWaitMs();
        if (want.terms().supersedes && !plan.isTry()) {
            checkConfirmed(now);
            waitMs = Math.max(Math.min(waitMs, plan.end() - now), 1);
        }
        boolean isAlone = attempts.open().isEmpty();
        Request<Wire.Acquired> request = request(waitMs);
        newest = attempts.send(request, attempt -> events.add(new Event(attempt, null)));
        long delayMs = Math.min(attempts.hedgeDelayMs(request), want.maxOutageAtStartMs() / 2);
        sendAt = Math.min(plan.successorAt(now), isAlone ? plan.secondAt(now, delayMs) : Clock.NEVER);
    }

    /** If the key has been superseded and forgotten, one more request would cancel its successor. */
    private void checkConfirmed(long now) {
        if (now > confirmedAt + Attempts.MAX_UNCONFIRMED_MS) {
            throw new LockdException("outcome_unknown", want.action() + ": it may have been superseded, because no "
                    + "node has confirmed the wait for 90 seconds" + attempts.explain());
        }
    }

    /** Returns when the wait is over although no request has been refused at its end. */
    private long cutAt() {
        if (plan.isTry() || want.terms().supersedes || newest == null) {
            return Clock.NEVER;
        }
        boolean isResponseDue = attempts.open().stream().anyMatch(attempt -> !plan.overshoots(attempt.sentAt()));
        return isResponseDue ? plan.end() + hedgeDelayMs : plan.end();
    }

    /**
     * Ends a wait whose last requests were late or got no response. Others may have the lock, or it may be free, or
     * this key may have it. So the key is withdrawn, and a try finds out.
     */
    private void endWithTry() throws InterruptedException {
        isInDoubt = true;
        attempts.cancel();
        Retry.start(session, want::action, request(plan.requestWaitMs()).withdrawal(), giveUpAt).await();
        plan = new WaitPlan(plan.end(), 0);
        startOver();
    }

    private void startOver() {
        attempts.cancel();
        attempts = new Attempts<>(session.transport);
        key = Request.newKey();
        isInDoubt = false;
        doubtedSince = Clock.NEVER;
        sendAt = 0;
    }

    /** Returns the grant, or null if the wait continues. */
    private Grant handle(Attempt<Wire.Acquired> attempt) {
        if (!attempts.open().contains(attempt)) {
            return null; // it was for an earlier key
        }
        Response<Wire.Acquired> response = attempts.noteEnd(attempt);
        Failure failure = response.failure();
        if (failure == null) {
            return accept(response);
        }
        if (failure.isHeld()) {
            handleRefusal(response);
        } else if (failure.isEnded()) {
            handleEndedGrant(failure);
        } else if (failure.isRetryable()) {
            handleFailure(attempt, failure);
        } else {
            throw failure.toException(want.action(), response.node());
        }
        return null;
    }

    private Grant accept(Response<Wire.Acquired> response) {
        Grant grant = new Grant(session, want, response);
        if (grant.isTooLate(response.body())) { // a retry shows whether it still stands, and has a later deadline
            doubt(response.sentAt());
            sendAt = Math.max(session.clock.now(), response.sentAt() + hedgeDelayMs / 10);
            return null;
        }
        if (response.body().waitedMs() == 0) {
            attempts.avoidSlowerThan(response);
        }
        return grant;
    }

    private void handleRefusal(Response<Wire.Acquired> response) {
        long now = session.clock.now();
        servedAt = now;
        confirmedAt = Math.max(confirmedAt, Math.min(response.sentAt() + plan.requestWaitMs(), now));
        if (!plan.isOver(response.sentAt(), now)) {
            if (attempts.open().isEmpty()) {
                sendAt = Math.min(sendAt, Math.max(now, newest.sentAt() + Attempts.HEDGE_DELAY_MS));
            }
            return;
        }
        LockdException refusal = response.failure().toException(want.action(), response.node());
        if (mayBeForgottenGrant(response.failure().problem().holders(), now)) {
            throw new LockdException("outcome_unknown",
                    refusal.getMessage() + "; a response may have been lost, so the holder may be this call");
        }
        throw refusal;
    }

    /**
     * If the response to a grant is lost, and the host is then cut off for minutes, the cluster forgets the key. A job
     * that took the refusal at its word would run on no host, and say nothing.
     */
    private boolean mayBeForgottenGrant(List<Holder> holders, long now) {
        return want.terms().waitMs == 0 && now >= doubtedSince + Attempts.MAX_UNCONFIRMED_MS
                && holders.stream().anyMatch(holder -> want.terms().owner.equals(holder.owner()));
    }

    /** The key stands for a grant that has ended before its response arrived, or a wait that an operator ended. */
    private void handleEndedGrant(Failure failure) {
        if (failure.problem().forced()) {
            throw new LockLostException(want.action() + ": " + failure.detail());
        }
        if (want.terms().supersedes) { // under a new key, the request would cancel the newer ones that wait by now
            throw new LockLostException(want.action() + ": the grant has ended before its response arrived");
        }
        startOver();
    }

    private void handleFailure(Attempt<Wire.Acquired> attempt, Failure failure) {
        long now = session.clock.now();
        doubt("unavailable".equals(failure.code()) ? Clock.NEVER : attempt.sentAt());
        if (attempts.areAllForeign()) {
            throw new LockdException("wrong_cluster", want.action() + ": no address leads to the right cluster"
                    + attempts.explain() + "; check the addresses, or change the id if the cluster was restored");
        }
        List<Attempt<Wire.Acquired>> open = attempts.open();
        warnOfOutage(attempt, failure, open, now);
        if (attempt == newest || open.size() < 2 || failure.kind() == Failure.Kind.SILENT) {
            long pauseMs = attempts.pauseMs(failure);
            long retryAt = now + (open.isEmpty() ? pauseMs : Math.min(pauseMs, MAX_HANDOVER_PAUSE_MS));
            sendAt = attempt == newest ? retryAt : Math.min(sendAt, retryAt);
        }
    }

    /** A request that has stayed open for a while is probably in the queue, unless it has timed out in the end. */
    private void warnOfOutage(
            Attempt<Wire.Acquired> failed, Failure failure, List<Attempt<Wire.Acquired>> open, long now) {
        long oldestAt = open.isEmpty() ? failed.sentAt() : Math.min(failed.sentAt(), open.get(0).sentAt());
        boolean isSilent = failure.kind() == Failure.Kind.SILENT;
        if (!isSilent && !plan.isTry() && now - oldestAt > Attempts.TIMEOUT_MS) {
            servedAt = now;
        }
        if (!isSilent || servedAt <= failed.sentAt()) {
            session.outages.noteFailure(servedAt, want::action, attempts);
        }
    }

    private void doubt(long sentAt) {
        isInDoubt = true;
        doubtedSince = Math.min(doubtedSince, sentAt);
    }

    private void giveUp() {
        boolean mayBeGranted = isInDoubt || !attempts.open().isEmpty();
        attempts.cancel();
        if (!mayBeGranted) {
            settled.complete(null);
            return;
        }
        long timeoutMs = want.terms().holdMs > 0 ? KEY_LIFETIME_MS : WITHDRAW_TIMEOUT_MS;
        Retry<Void> withdrawal = Retry.start(session, () -> "withdraw the request to " + want.action(),
                request(plan.requestWaitMs()).withdrawal(), session.clock.now() + timeoutMs);
        Lifecycle.Work work = session.lifecycle.begin(
                () -> withdrawal.endBy(session.clock.now() + WITHDRAW_TIMEOUT_MS));
        withdrawal.result.thenAccept(response -> {
            if (response == null) {
                session.outages.warn(() -> "could not " + withdrawal.error().getMessage()
                        + "; if a node has granted it, the lock stays held until its TTL is over");
            }
            settled.complete(null);
            work.end();
        });
    }
}
