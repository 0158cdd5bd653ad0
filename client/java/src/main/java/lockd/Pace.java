package lockd;

/**
 * How slowly the cluster has lately responded to requests that neither wait nor renew.
 *
 * <p>Giving up a request closes its connection, and the handshake of the next one costs a node far more than the
 * request did. With fixed limits, a cluster that is slow for a moment would get so many handshakes that it stayed slow.
 * So the hedge and the timeout of a request grow with the time that responses have lately taken.
 */
final class Pace {
    /** The longest response time at which the limits do not grow. */
    static final long PROMPT_MS = Attempts.HEDGE_DELAY_MS / 4;
    /** A slow response counts for this long, or until all have been prompt for RECOVERY_MS. */
    static final long MEMORY_MS = 15_000;

    private static final long RECOVERY_MS = 3000;
    /** The limits grow at most by this factor and to MAX_LIMIT_MS, so that a release and its hedge end in time. */
    private static final int MAX_STRETCH = 3;
    private static final long MAX_LIMIT_MS = 2 * Attempts.TIMEOUT_MS;

    private long slowestMs;
    private long slowestAt = -Clock.NEVER;
    private long lastSlowAt = -Clock.NEVER;
    private long lastPromptAt = -Clock.NEVER;

    /** A node's failure is never slow, because an election must not make a prompt cluster look so. */
    synchronized void noteResponse(long sentAt, long now, int status) {
        if (now - sentAt <= PROMPT_MS) {
            lastPromptAt = now;
        } else if (status < 500) {
            noteSlow(now - sentAt, now);
        }
    }

    /** If another request was prompt meanwhile, only this one's node hangs. */
    synchronized void noteSilence(long sentAt, long now) {
        if (now - sentAt >= Attempts.TIMEOUT_MS && lastPromptAt < sentAt) {
            noteSlow(now - sentAt, now);
        }
    }

    /** Returns what a limit for a prompt cluster is at the current pace. */
    synchronized long stretch(long limitMs, long now) {
        return Math.min(limitMs * currentMs(now) / PROMPT_MS, MAX_LIMIT_MS);
    }

    synchronized boolean isSlow(long now) {
        return currentMs(now) > PROMPT_MS;
    }

    private void noteSlow(long tookMs, long now) {
        long countedMs = Math.min(tookMs, MAX_STRETCH * PROMPT_MS);
        if (countedMs >= currentMs(now)) {
            slowestMs = countedMs;
            slowestAt = now;
        }
        lastSlowAt = now;
    }

    private long currentMs(long now) {
        boolean hasRecovered = lastPromptAt >= lastSlowAt + RECOVERY_MS;
        return hasRecovered || now >= slowestAt + MEMORY_MS ? PROMPT_MS : slowestMs;
    }
}
