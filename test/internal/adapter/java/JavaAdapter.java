import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import lockd.HeldLock;
import lockd.Holder;
import lockd.JobBlockedException;
import lockd.JobOptions;
import lockd.LockHeldException;
import lockd.LockLostException;
import lockd.LockState;
import lockd.LockTask;
import lockd.LockdClient;
import lockd.Options;
import lockd.SupersededException;

/** The adapter of the Java client. ../README.md specifies the protocol. Each call has its own thread. */
public final class JavaAdapter {
    private static final Gson JSON =
            new GsonBuilder().setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES).create();
    private static final PrintStream OUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    private static final int MAX_LINE_LENGTH = 1 << 20;
    private static final long MEMORY_PAUSE_NANOS = 50_000_000;

    private static final Map<Integer, LockdClient> CLIENTS = new ConcurrentHashMap<>();
    /** The calls that are not done. */
    private static final Map<Integer, JavaAdapter> CALLS = new ConcurrentHashMap<>();

    private static volatile Trouble trouble = new Trouble();

    private final Command command;
    private final Thread thread = new Thread(this::run);
    private final BlockingQueue<String> operations = new LinkedBlockingQueue<>();
    private List<Long> holderTokens;

    private record Command(
            int id, String op, List<String> locks, int client, boolean shared, boolean any, Long waitMs, int limit,
            List<String> pool, int permits, boolean supersede, long rank, String owner, long ttlMs,
            Map<String, String> metadata, long holdMs, Integer exitStatus, String reason, boolean bare, boolean brief,
            boolean retryable, long maxOutageMs, String ending, String errorText, String trouble, long overdueAfterMs) {
    }

    /** The error of a job's function, or of a block. */
    private static final class JobException extends Exception {
        private static final long serialVersionUID = 1L;

        JobException(String text) {
            super(text);
        }
    }

    /** Its panic. */
    private static final class JobError extends Error {
        private static final long serialVersionUID = 1L;

        JobError(String text) {
            super(text);
        }
    }

    /** Ends a watch. */
    private static final class FoundException extends RuntimeException {
        private static final long serialVersionUID = 1L;
    }

    /** What other code in the process does. Only the main thread begins and ends it. */
    private static final class Trouble {
        private static final int FIRST_PIECE_SIZE = 1 << 16;
        private static final long FULL_NANOS = 300_000_000;
        private static final long FREE_NANOS = 700_000_000;

        private final CountDownLatch ended = new CountDownLatch(1);
        private final List<Thread> threads = new ArrayList<>();
        private volatile Object[] ballast;
        private volatile boolean isFillingHeap;

        void begin(String kind) throws InterruptedException, ReflectiveOperationException {
            switch (kind) {
                case "memory" -> {
                    isFillingHeap = true;
                    threads.add(new Thread(this::keepFillingHeap));
                    threads.get(0).start();
                }
                case "pools" -> occupyPools();
                default -> throw new IllegalArgumentException("unknown trouble " + kind);
            }
        }

        void end() throws InterruptedException {
            ended.countDown();
            for (int i = 0; i < threads.size(); i++) { // an iterator would need memory
                threads.get(i).join();
            }
            isFillingHeap = false;
        }

        /** Waits for the end of the trouble "memory". It polls, because a latch allocates. An interrupt stays set. */
        void awaitMemory() {
            boolean wasInterrupted = false;
            while (isFillingHeap) {
                wasInterrupted |= Thread.interrupted();
                LockSupport.parkNanos(MEMORY_PAUSE_NANOS);
            }
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }

        private void keepFillingHeap() {
            while (ended.getCount() > 0) {
                LockSupport.parkNanos(FREE_NANOS);
                for (int size = FIRST_PIECE_SIZE; size > 0; size /= 256) {
                    fillHeap(size);
                }
                LockSupport.parkNanos(FULL_NANOS);
                ballast = null;
            }
        }

        private void fillHeap(int pieceSize) {
            try {
                while (true) {
                    Object[] piece = new Object[pieceSize];
                    piece[0] = ballast;
                    ballast = piece;
                }
            } catch (OutOfMemoryError e) {
                // Smaller pieces may still fit.
            }
        }

        private void occupyPools() throws InterruptedException, ReflectiveOperationException {
            int workers = ForkJoinPool.getCommonPoolParallelism();
            int carriers = Runtime.version().feature() >= 21 ? Runtime.getRuntime().availableProcessors() : 0;
            CountDownLatch begun = new CountDownLatch(workers + carriers);
            Runnable occupy = () -> {
                begun.countDown();
                while (ended.getCount() > 0) {
                    LockSupport.parkNanos(FULL_NANOS);
                }
            };
            for (int i = 0; i < workers; i++) {
                ForkJoinPool.commonPool().execute(occupy);
            }
            for (int i = 0; i < carriers; i++) {
                Runnable pinned = () -> pinCarrier(occupy);
                threads.add((Thread) Thread.class.getMethod("startVirtualThread", Runnable.class).invoke(null, pinned));
            }
            begun.await();
        }

        /** Below a native frame, a virtual thread keeps its carrier without using the CPU. A walk has such a frame. */
        private static void pinCarrier(Runnable task) {
            StackWalker.getInstance().walk(frames -> {
                task.run();
                return null;
            });
        }
    }

    private JavaAdapter(Command command) {
        this.command = command;
    }

    /** Carries out the commands of its input. */
    public static void main(String[] args) throws IOException, InterruptedException, ReflectiveOperationException {
        OUT.println(JSON.toJson(Map.of("event", "ready")));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = readLine(input); line != null; line = readLine(input)) {
            dispatch(parse(line));
        }
        Runtime.getRuntime().halt(0);
    }

    /** A lack of memory must not cost a part of the line. */
    private static String readLine(BufferedReader input) throws IOException {
        input.mark(MAX_LINE_LENGTH);
        while (true) {
            try {
                return input.readLine();
            } catch (OutOfMemoryError e) {
                input.reset();
                LockSupport.parkNanos(MEMORY_PAUSE_NANOS);
            }
        }
    }

    private static Command parse(String line) {
        while (true) {
            try {
                return JSON.fromJson(line, Command.class);
            } catch (VirtualMachineError e) {
                LockSupport.parkNanos(MEMORY_PAUSE_NANOS);
            }
        }
    }

    private static void dispatch(Command command) throws InterruptedException, ReflectiveOperationException {
        if ("trouble".equals(command.op())) {
            setTrouble(command);
            return;
        }
        JavaAdapter call = CALLS.get(command.id());
        if (!List.of("check", "release", "cancel").contains(command.op())) {
            call = new JavaAdapter(command);
            CALLS.put(command.id(), call);
            call.thread.start();
        } else if (call != null && "cancel".equals(command.op())) {
            call.thread.interrupt();
        } else if (call != null) {
            call.operations.add(command.op());
        }
    }

    private static void setTrouble(Command command) throws InterruptedException, ReflectiveOperationException {
        trouble.end();
        trouble = new Trouble();
        if (!"none".equals(command.trouble())) {
            trouble.begin(command.trouble());
        }
        new JavaAdapter(command).emit("done", Map.of("outcome", "ok"));
    }

    /** The first call creates its client, and so reports a bad setting. */
    private LockdClient client() {
        return CLIENTS.computeIfAbsent(command.client(), number -> {
            var builder = LockdClient.builder()
                    .owner(System.getenv("ADAPTER_OWNER"))
                    .ttl(Duration.ofMillis(Long.parseLong(System.getenv("ADAPTER_TTL_MS"))));
            String token = System.getenv("ADAPTER_TOKEN");
            return (token == null ? builder : builder.token(token)).build();
        });
    }

    private void emit(String event, Map<String, Object> fields) {
        while (true) {
            try {
                Map<String, Object> all = new HashMap<>(fields);
                all.put("id", command.id());
                all.put("event", event);
                byte[] line = (JSON.toJson(all) + "\n").getBytes(StandardCharsets.UTF_8);
                OUT.write(line, 0, line.length);
                return;
            } catch (VirtualMachineError e) {
                LockSupport.parkNanos(MEMORY_PAUSE_NANOS);
            }
        }
    }

    private void run() {
        try {
            emit("done", Map.of("outcome", call(), "tokens", holderTokens == null ? List.of() : holderTokens));
        } catch (Exception | JobError e) {
            emit("done", Map.of("outcome", outcomeOf(e), "error", e.toString()));
        }
        CALLS.remove(command.id());
    }

    private static String outcomeOf(Throwable error) {
        Map<Class<?>, String> outcomes = Map.of(
                LockHeldException.class, "refused", SupersededException.class, "superseded",
                JobBlockedException.class, "blocked", LockLostException.class, "lost",
                JobException.class, "raised", JobError.class, "raised");
        return outcomes.getOrDefault(error.getClass(), "failed");
    }

    private String call() throws JobException, InterruptedException {
        switch (command.op()) {
            case "acquire" -> hold(this::workAndEnd);
            case "job" -> {
                return client().runJob(command.locks().get(0), jobOptions(), this::runJob) ? "ok" : "skipped";
            }
            case "state" -> holderTokens = tokensOf(client().state(command.locks().get(0)));
            case "lead" -> client().lead(command.locks().get(0), options(), this::lead);
            case "watch" -> watch();
            case "close" -> client().close();
            default -> throw new IllegalArgumentException("unknown operation " + command.op());
        }
        return "ok";
    }

    private Options options() {
        Options o = command.waitMs() == null
                ? Options.defaults() : Options.ofWait(Duration.ofMillis(command.waitMs()));
        o = command.shared() ? o.shared() : o;
        o = command.limit() > 0 ? o.semaphore(command.limit()).slots() : o;
        o = command.pool() != null ? o.pool(command.pool()) : o;
        o = command.permits() > 0 ? o.permits(command.permits()) : o;
        o = command.supersede() ? o.supersede() : o;
        o = command.rank() > 0 ? o.rank(command.rank()) : o;
        o = command.owner() != null ? o.owner(command.owner()) : o;
        o = command.metadata() != null ? o.metadata(command.metadata()) : o;
        o = command.ttlMs() > 0 ? o.ttl(Duration.ofMillis(command.ttlMs())) : o;
        o = command.holdMs() > 0 ? o.hold(Duration.ofMillis(command.holdMs())) : o;
        o = command.maxOutageMs() > 0 ? o.maxOutage(Duration.ofMillis(command.maxOutageMs())) : o;
        return o;
    }

    private JobOptions jobOptions() {
        JobOptions o = JobOptions.ofHold(Duration.ofMillis(command.holdMs()));
        o = command.owner() != null ? o.owner(command.owner()) : o;
        o = command.metadata() != null ? o.metadata(command.metadata()) : o;
        o = command.ttlMs() > 0 ? o.ttl(Duration.ofMillis(command.ttlMs())) : o;
        o = command.maxOutageMs() > 0 ? o.maxOutage(Duration.ofMillis(command.maxOutageMs())) : o;
        o = command.overdueAfterMs() != 0 ? o.overdueAfter(Duration.ofMillis(command.overdueAfterMs())) : o;
        return command.retryable() ? o.retryable() : o;
    }

    private void hold(LockTask<JobException> block) throws JobException, InterruptedException {
        List<String> names = command.locks();
        HeldLock acquired = command.any() ? client().lockAny(names, options()) : client().lockAll(names, options());
        if (!command.bare()) {
            acquired.run(block);
            return;
        }
        try (HeldLock lock = acquired) {
            lock.onLoss(loss -> operations.add("lost"));
            block.run(lock);
        }
    }

    private void workAndEnd(HeldLock lock) throws JobException {
        work(lock);
        if ("error".equals(command.ending())) {
            throw new JobException(command.errorText());
        }
    }

    /** Works until the release, or until the client says to stop. It leaves an interrupt set. */
    private void work(HeldLock lock) {
        reportGrant(lock);
        if ("lost".equals(respondToChecks(lock))) {
            emit("lost", Map.of());
            trouble.awaitMemory(); // or the call could end with OutOfMemoryError in place of its loss
        }
        if (command.exitStatus() != null) {
            lock.report(command.exitStatus(), command.reason() == null ? "" : command.reason());
        }
    }

    /** Returns the first other operation. An interrupt counts as "lost", and stays set. */
    private String respondToChecks(HeldLock lock) {
        try {
            String operation;
            for (operation = operations.take(); "check".equals(operation); operation = operations.take()) {
                emit("checked", Map.of("held", lock.isHeld()));
            }
            return operation;
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return "lost";
        } catch (OutOfMemoryError e) { // it may stand for an InterruptedException
            return lock.isHeld() ? respondToChecks(lock) : "lost";
        }
    }

    private void reportGrant(HeldLock lock) {
        emit("granted", Map.of("tokens", lock.tokens(), "slots", lock.slots(), "resources", lock.resources()));
    }

    private void runJob(HeldLock lock) throws JobException, InterruptedException {
        work(lock);
        switch (command.ending()) {
            case "error" -> throw new JobException(command.errorText());
            case "panic" -> throw new JobError(command.errorText());
            case "stop" -> Thread.sleep(Long.MAX_VALUE);
            case "refusal" -> client().lock(command.locks().get(1), Options.ofWait(Duration.ZERO)).close();
            default -> { }
        }
    }

    private void lead(HeldLock lock) throws InterruptedException {
        if (command.brief()) {
            return;
        }
        try {
            Thread.sleep(Long.MAX_VALUE);
        } finally {
            emit("lost", Map.of());
        }
    }

    private void watch() throws InterruptedException {
        try {
            client().watch(command.locks().get(0), state -> {
                if (state.holders().stream().anyMatch(holder -> holder.metadata().equals(command.metadata()))) {
                    holderTokens = tokensOf(state);
                    throw new FoundException();
                }
            });
        } catch (FoundException e) {
            return;
        }
        throw new IllegalStateException("the watch has ended without the holder");
    }

    private static List<Long> tokensOf(LockState state) {
        return state.holders().stream().map(Holder::token).toList();
    }
}
