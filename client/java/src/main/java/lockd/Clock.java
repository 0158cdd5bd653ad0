package lockd;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongSupplier;

/**
 * Milliseconds that nobody can set, and that continue while the machine sleeps, as leases do.
 *
 * <p>{@link System#nanoTime} stands still during a sleep, and Java cannot read {@code CLOCK_BOOTTIME}. Linux has that
 * clock in {@code /proc/uptime}, so the time slept is the growth of its lead over {@code nanoTime}. Reading a file at
 * each check would be slow, so it is read when the wall clock has jumped, as it does at a resume, and otherwise a few
 * times a second. Without the file, each forward step of the wall clock counts as a sleep. That can cost a lock, but
 * never keeps one for too long.
 */
final class Clock {
    /** A time or a duration that is never reached. A few of them can be added without an overflow. */
    static final long NEVER = Long.MAX_VALUE / 8;
    /** The result of an uptime that cannot be read. */
    static final long NO_UPTIME = -1;

    private static final long NANOS_PER_MILLI = 1_000_000;
    private static final long SAMPLE_INTERVAL_MS = 100;
    /** Less is jitter, and within the margin of a deadline. */
    private static final long MIN_STEP_MS = 20;
    private static final long MAX_SAMPLE_WIDTH_MS = 2;

    private final LongSupplier nanoTime;
    private final LongSupplier wallMillis;
    private final LongSupplier uptimeMillis;
    private final long originNanos;

    /** It has no lock, behind which a renewal could wait for a virtual thread that gets no carrier. */
    private final AtomicReference<Sample> last = new AtomicReference<>();

    /**
     * One reading of all clocks.
     *
     * @param uptimeLead the greatest lead of the uptime so far, or null. An uptime is rounded down, so a lead is never
     *     too great.
     * @param guessedMs the steps of the wall clock that have counted as a sleep since the uptime was last read. The
     *     file may be unreadable only for now, as in a process without a free descriptor.
     */
    private record Sample(long awakeMs, long wallLeadMs, long sleptMs, Long uptimeLead, long guessedMs) {
        Sample next(long awake, long wall, long uptime) {
            long wallStep = wall - awake - wallLeadMs;
            long guess = wallStep >= MIN_STEP_MS ? wallStep : 0;
            if (uptime == NO_UPTIME) {
                return new Sample(awake, wall - awake, sleptMs + guess, uptimeLead, guessedMs + guess);
            }
            long lead = uptime - awake;
            if (uptimeLead == null) {
                return new Sample(awake, wall - awake, sleptMs + guess, lead, 0);
            }
            long slept = Math.max(lead - uptimeLead - guessedMs, 0);
            return new Sample(awake, wall - awake, sleptMs + slept, Math.max(uptimeLead, lead), 0);
        }
    }

    Clock() {
        this(System::nanoTime, System::currentTimeMillis, Clock::readUptime);
    }

    Clock(LongSupplier nanoTime, LongSupplier wallMillis, LongSupplier uptimeMillis) {
        this.nanoTime = nanoTime;
        this.wallMillis = wallMillis;
        this.uptimeMillis = uptimeMillis;
        originNanos = nanoTime.getAsLong();
        last.compareAndSet(null, sampleAfter(null));
    }

    long now() {
        while (true) {
            Sample sample = last.get();
            long awake = awakeMs();
            long step = wallMillis.getAsLong() - awake - sample.wallLeadMs;
            if (Math.abs(step) < MIN_STEP_MS && awake - sample.awakeMs < SAMPLE_INTERVAL_MS) {
                return awake + sample.sleptMs;
            }
            Sample next = sampleAfter(sample);
            if (last.compareAndSet(sample, next)) {
                return next.awakeMs + next.sleptMs;
            }
        }
    }

    /**
     * Is {@link #now} that also works without memory. Any forward step of the wall clock then counts as a sleep, so the
     * time may be too late. It is safe for checking a deadline, but not for setting one.
     */
    long nowOrLater() {
        try {
            return now();
        } catch (OutOfMemoryError e) {
            Sample sample = last.get();
            return Math.max(awakeMs(), wallMillis.getAsLong() - sample.wallLeadMs) + sample.sleptMs;
        }
    }

    private Sample sampleAfter(Sample previous) {
        long before;
        long wall;
        long uptime;
        long awake;
        int attempts = 0;
        do { // a pause between the readings would look like a step
            uptime = uptimeMillis.getAsLong();
            before = awakeMs();
            wall = wallMillis.getAsLong();
            awake = awakeMs();
        } while (awake - before > MAX_SAMPLE_WIDTH_MS && ++attempts < 10);
        return (previous == null ? new Sample(awake, wall - awake, 0, null, 0) : previous).next(awake, wall, uptime);
    }

    private long awakeMs() {
        return (nanoTime.getAsLong() - originNanos) / NANOS_PER_MILLI;
    }

    /** It uses a stream, because an interrupted thread cannot read from a channel. */
    private static long readUptime() {
        try (InputStream in = new FileInputStream("/proc/uptime")) {
            String seconds = new String(in.readAllBytes(), StandardCharsets.US_ASCII).split(" ", 2)[0];
            return Math.round(Double.parseDouble(seconds) * 1000);
        } catch (IOException | NumberFormatException e) {
            return NO_UPTIME;
        }
    }
}
