package lockd;

/**
 * Divides a wait into overlapping requests. All have the same wait, because a retry must have the same body.
 *
 * <p>A caller that freezes or loses power closes no connection, so its last request can still be granted, and that
 * grant blocks the others for a TTL. No request therefore waits much longer than the TTL (R47). Requests overlap by
 * more than half, so the place in the queue survives an interruption that swallows one of them. The last request is
 * sent so that it ends with the whole wait, and no grant can follow its refusal.
 *
 * @param end of the whole wait
 * @param requestWaitMs 0 for a try
 */
record WaitPlan(long end, long requestWaitMs) {
    private static final long TTL_MARGIN_MS = 3000;
    private static final long MIN_LONGEST_WAIT_MS = 5000;
    /** Many proxies end a request after a minute. */
    private static final long MAX_WAIT_MS = 50_000;
    /** Only the refusal at the end of a request confirms a superseding wait, so it must precede any proxy's timeout. */
    private static final long MAX_SUPERSEDING_WAIT_MS = 10_000;
    /** It outlasts TCP's retransmissions after an interruption of ten seconds. */
    private static final long MAX_OVERLAP_MS = 16_000;
    private static final long MIN_INTERVAL_MS = 2000;
    /** A longer wait leaves time for a second request, so that it succeeds in time although the first node hangs. */
    private static final long MAX_UNDIVIDED_MS = 250;
    /** How much later than planned the last request may be sent. */
    private static final long TOLERANCE_MS = 250;
    private static final long ROUNDING_MS = 20;

    static WaitPlan of(long now, long end, Terms terms) {
        long total = Math.max(end - now, 0);
        long longest = Math.min(Math.max(terms.ttlMs + TTL_MARGIN_MS, MIN_LONGEST_WAIT_MS), MAX_WAIT_MS);
        longest = terms.supersedes ? Math.min(longest, MAX_SUPERSEDING_WAIT_MS) : longest;
        long divided = Math.min(total - Math.min(total / 3, Attempts.HEDGE_DELAY_MS), longest);
        return new WaitPlan(end, total > MAX_UNDIVIDED_MS ? divided : total);
    }

    boolean isTry() {
        return requestWaitMs == 0;
    }

    private long lastStart() {
        return end - requestWaitMs;
    }

    private boolean isLast(long sentAt) {
        return isTry() || sentAt + ROUNDING_MS >= lastStart();
    }

    /** Returns when the request is due that keeps the place after this one. */
    long successorAt(long sentAt) {
        long overlap = Math.min((requestWaitMs + 1000) / 2, MAX_OVERLAP_MS);
        long interval = Math.max(requestWaitMs - overlap, MIN_INTERVAL_MS);
        return isLast(sentAt) ? Clock.NEVER : Math.min(sentAt + interval, lastStart());
    }

    /** Returns when a request that is alone gets company at another node, because its own may hang. */
    long secondAt(long sentAt, long hedgeDelayMs) {
        if (!isLast(sentAt)) {
            return Math.min(sentAt + hedgeDelayMs, lastStart());
        }
        return sentAt + requestWaitMs + hedgeDelayMs; // only if its response is overdue
    }

    /** Returns whether a request lasts clearly longer than the wait. */
    boolean overshoots(long sentAt) {
        return !isTry() && sentAt > lastStart() + TOLERANCE_MS;
    }

    /** Returns whether the refusal of a request ends the wait. A node's clock may run 2 % faster. */
    boolean isOver(long sentAt, long now) {
        return isTry() || now >= end || isLast(sentAt) && now + ROUNDING_MS + requestWaitMs / 50 >= end;
    }
}
