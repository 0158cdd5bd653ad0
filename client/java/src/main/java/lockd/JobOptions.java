package lockd;

import java.time.Duration;
import java.time.LocalDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Map;

/**
 * The options of {@link LockdClient#runJob}. They are immutable, so each method returns a copy.
 *
 * <pre>{@code
 * JobOptions.ofHold(Duration.ofHours(2)).overdueAfter(Duration.ofHours(26))
 * }</pre>
 */
public final class JobOptions {
    /** Bounds how late an outage can make a job by default. */
    private static final Duration MAX_DEFAULT_OUTAGE = Duration.ofMinutes(5);
    /** With a shorter hold, a job may be so frequent that the same local time in another zone is a later start. */
    private static final Duration MIN_DUE_HOLD = Duration.ofHours(2);
    private static final String DUE_KEY = "lockd_due";

    final Options options;

    private JobOptions(Options options) {
        this.options = options;
    }

    /**
     * Returns the options of a job that no host repeats for this long after its start, at most a day. Choose at least
     * twice the time between the first host's start and the last one's, and stay well below the job's period.
     *
     * <p>From two hours on, the job is also skipped if a run for the same local date and minute has succeeded, as in
     * another time zone. The call adds that time to the metadata, unless it has the key {@code lockd_due}.
     */
    public static JobOptions ofHold(Duration hold) {
        Options options = Options.ofWait(Duration.ZERO).hold(hold).with(t -> t.isJob = true);
        long maxOutageMs = Math.min(options.terms.holdMs / 2, MAX_DEFAULT_OUTAGE.toMillis());
        return new JobOptions(options).withMaxOutage(maxOutageMs);
    }

    /**
     * Lets lockd report the job if it fails, or has had no success for this long. Choose more than the longest gap
     * between two starts plus the length of a run, such as 26 hours for a daily job.
     */
    public JobOptions overdueAfter(Duration limit) {
        long seconds = (Checks.positiveMillis("overdueAfter", limit) + 999) / 1000;
        String text = seconds % 3600 == 0 ? seconds / 3600 + "h" : seconds + "s";
        return metadata(Map.of("overdue_after", text));
    }

    /** Frees the lock if the job throws an exception by itself, so that any caller may run it again. */
    public JobOptions retryable() {
        return new JobOptions(options.with(t -> t.isRetryable = true));
    }

    /**
     * Sets for how long the call waits for a cluster that is down, at the start and again at the release. The default
     * is half the hold, up to five minutes, and the minimum is ten seconds. At the start it waits for half the hold at
     * most, or a late grant could repeat the run of another host.
     */
    public JobOptions maxOutage(Duration maxOutage) {
        return withMaxOutage(Checks.positiveMillis("the limit for outages", maxOutage));
    }

    /** See {@link Options#ttl}. */
    public JobOptions ttl(Duration ttl) {
        return new JobOptions(options.ttl(ttl));
    }

    /** See {@link Options#owner}. */
    public JobOptions owner(String owner) {
        return new JobOptions(options.owner(owner));
    }

    /** See {@link Options#metadata}. */
    public JobOptions metadata(Map<String, String> metadata) {
        return new JobOptions(options.metadata(metadata));
    }

    /** Returns the options of one run, named by the local time at which hosts in other zones start it too (R49). */
    Options startingNow() {
        if (options.terms.holdMs < MIN_DUE_HOLD.toMillis() || options.terms.metadata.containsKey(DUE_KEY)) {
            return options;
        }
        String due = LocalDateTime.now().format(DateTimeFormatter.ofPattern("uuuu-MM-dd HH:mm"));
        return options.metadata(Map.of(DUE_KEY, due));
    }

    private JobOptions withMaxOutage(long millis) {
        return new JobOptions(options.with(t -> t.maxOutageMs = Math.max(millis, Want.DEFAULT_MAX_OUTAGE_MS)));
    }
}
