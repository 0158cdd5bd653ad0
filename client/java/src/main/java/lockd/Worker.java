package lockd;

import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Runs tasks at their times. One that runs out of memory runs again. Unlike an executor of the JDK, it takes no lock,
 * behind which a renewal could wait for a virtual thread that gets no carrier.
 */
final class Worker extends Loop {
    private static final long MAX_DELAY_NANOS = Long.MAX_VALUE / 2;

    private final long originNanos = System.nanoTime();
    private final AtomicLong lastNumber = new AtomicLong();
    private final ConcurrentSkipListMap<Timer, Runnable> tasks = new ConcurrentSkipListMap<>();
    /** When the thread looks at the tasks again, unless it is woken. */
    private volatile long wakeAtNanos = Long.MAX_VALUE;

    /** The place of a task. */
    record Timer(long atNanos, long number) implements Comparable<Timer> {
        @Override
        public int compareTo(Timer other) {
            return atNanos == other.atNanos ? Long.compare(number, other.number) : Long.compare(atNanos, other.atNanos);
        }
    }

    Worker(Threads threads, ThreadGroup group, String name) {
        super(threads, group, name);
    }

    void execute(Runnable task) {
        after(0, task);
    }

    Timer after(long delayMs, Runnable task) {
        long delayNanos = Math.min(TimeUnit.MILLISECONDS.toNanos(Math.max(delayMs, 0)), MAX_DELAY_NANOS);
        Timer timer = new Timer(nowNanos() + delayNanos, lastNumber.incrementAndGet());
        tasks.put(timer, task);
        if (timer.atNanos < wakeAtNanos) {
            wake();
        }
        return timer;
    }

    void cancel(Timer timer) {
        tasks.remove(timer);
    }

    @Override
    void step() {
        wakeAtNanos = Long.MAX_VALUE;
        long nextAtNanos = runWhatIsDue();
        wakeAtNanos = nextAtNanos;
        park(TimeUnit.NANOSECONDS.toMillis(nextAtNanos - nowNanos()) + 1);
    }

    @Override
    void finish() {
        runWhatIsDue();
    }

    /** Returns when the next task is due. */
    private long runWhatIsDue() {
        Map.Entry<Timer, Runnable> first = tasks.firstEntry();
        for (; first != null && first.getKey().atNanos <= nowNanos(); first = tasks.firstEntry()) {
            threads.runUnlessOutOfMemory(first.getValue());
            tasks.remove(first.getKey());
        }
        return first == null ? Long.MAX_VALUE : first.getKey().atNanos;
    }

    private long nowNanos() {
        return System.nanoTime() - originNanos;
    }
}
