import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import lockd.HeldLock;
import lockd.LockdClient;
import lockd.Options;

/**
 * Holds many locks with one client, whose TTL in seconds is the argument. Each line of its input says how many it must
 * have. It responds with the number that it still holds, the least time in milliseconds that one of them has left, the
 * number of its threads, and the most that it has had since it last acquired a lock.
 */
public final class ManyLocks {
    private static final int CALLERS = 32;
    private static final ThreadMXBean THREADS = ManagementFactory.getThreadMXBean();
    private static final Queue<HeldLock> LOCKS = new ConcurrentLinkedQueue<>();

    private ManyLocks() {
    }

    /** Responds to its input. */
    public static void main(String[] args) throws IOException, InterruptedException {
        LockdClient client = LockdClient.builder().ttl(Duration.ofSeconds(Long.parseLong(args[0]))).build();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            int count = Integer.parseInt(line);
            if (count > LOCKS.size()) {
                acquireUpTo(client, count);
                THREADS.resetPeakThreadCount();
            }
            long held = LOCKS.stream().filter(HeldLock::isHeld).count();
            long leftMs = LOCKS.stream().mapToLong(lock -> lock.remaining().toMillis()).min().orElseThrow();
            System.out.println(held + " " + leftMs + " " + THREADS.getThreadCount() + " "
                    + THREADS.getPeakThreadCount());
        }
    }

    private static void acquireUpTo(LockdClient client, int count) throws InterruptedException {
        AtomicInteger next = new AtomicInteger(LOCKS.size());
        List<Thread> callers = new ArrayList<>();
        for (int i = 0; i < CALLERS; i++) {
            callers.add(new Thread(() -> {
                for (int number = next.getAndIncrement(); number < count; number = next.getAndIncrement()) {
                    acquire(client, "many/" + number);
                }
            }));
        }
        callers.forEach(Thread::start);
        for (Thread caller : callers) {
            caller.join();
        }
    }

    private static void acquire(LockdClient client, String name) {
        try {
            LOCKS.add(client.lock(name, Options.defaults().detached()));
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
