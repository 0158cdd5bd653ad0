package lockd;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** One call of {@link LockdClient#lead}. */
final class Campaign {
    /**
     * A task that only starts the leader's work and returns gives the leadership up immediately, and would be called
     * hundreds of times a second. After a few brief terms in a row, the campaign warns, and pauses between terms.
     */
    private static final long BRIEF_TERM_MS = 100;
    private static final int MAX_BRIEF_TERMS = 3;
    private static final long BRIEF_TERM_PAUSE_MS = 1000;
    /**
     * A leader is always at work, so one that is cut off needs time to finish its step before its successor starts. It
     * gets as long as under "lockd run", but at most a sixth of the TTL, which leaves nearly half of it for renewals.
     */
    private static final long MAX_STOP_MARGIN_MS = 5000;

    private final Session session;
    private final Want want;
    private int briefTerms;

    Campaign(Session session, String name, Options options) {
        Terms terms = options.terms;
        Checks.require(terms.waitMs == Clock.NEVER && terms.mode == Mode.EXCLUSIVE && terms.holdMs == 0
                && !terms.supersedes,
                "a leader has an exclusive lock, without a limit of its wait, a hold or supersede");
        this.session = session;
        want = Want.of(session, List.of(name), false, options.metadata(asCandidate(terms.metadata)));
        want.terms().stopMarginMs = Math.min(MAX_STOP_MARGIN_MS, want.terms().ttlMs / 6);
    }

    /** Adds election=true if there is room, so that monitoring does not report a standby as a stuck job. */
    private static Map<String, String> asCandidate(Map<String, String> own) {
        Map<String, String> marked = new HashMap<>(own);
        marked.putIfAbsent("election", "true");
        return Checks.utf8Length(marked) <= Checks.MAX_METADATA_BYTES ? marked : own;
    }

    <E extends Exception> void run(LockTask<E> task) throws E, InterruptedException {
        try {
            while (!session.lifecycle.isClosing()) {
                serveTerm(task);
                pauseAfterBriefTerms();
            }
        } catch (ClientClosedException e) {
            if (!session.lifecycle.isClosing()) { // the task has used another client
                throw e;
            }
        }
    }

    private <E extends Exception> void serveTerm(LockTask<E> task) throws E, InterruptedException {
        LockTask<E> term = held -> { // made first, because a lack of memory must not leave the lock open
            long beganAt = session.clock.now();
            task.run(held);
            briefTerms = session.clock.now() - beganAt < BRIEF_TERM_MS ? briefTerms + 1 : 0;
        };
        HeldLock lock;
        try {
            lock = session.lending.lockAtCluster(want);
        } catch (LockLostException e) {
            return; // a candidate stays one even if an operator has ended its wait
        }
        try {
            lock.run(term);
        } catch (LockLostException e) {
            if (lock.whyStopped() == null) { // the task has lost another lock
                throw e;
            }
        }
    }

    private void pauseAfterBriefTerms() throws InterruptedException {
        if (briefTerms == MAX_BRIEF_TERMS) {
            session.threads.warn("lead " + want.names().get(0) + ": the task keeps returning immediately, which ends "
                    + "the leadership; it should return only when it is interrupted");
        }
        if (briefTerms >= MAX_BRIEF_TERMS) {
            session.lifecycle.sleep(BRIEF_TERM_PAUSE_MS);
        }
    }
}
