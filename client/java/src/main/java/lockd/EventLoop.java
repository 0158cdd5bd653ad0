package lockd;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/** A thread that serves sockets, tickers and tasks, none of which may block. The attachment of a key is a Runnable. */
final class EventLoop extends Loop {
    /** The interval of the ticks while no ticker has work. */
    private static final long DOZE_MS = 5000;

    private final Clock clock;
    private final Runnable onClose;
    private final List<BooleanSupplier> tickers = new ArrayList<>();
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final Consumer<SelectionKey> onReady = this::serve;
    /** Only the first caller wakes the selector, which takes a system call and a lock. */
    private final AtomicBoolean isSelecting = new AtomicBoolean();

    private volatile Selector selector;
    private volatile boolean isDozing;
    private long tickAt;

    /** The thread runs onClose after its last task. */
    EventLoop(Threads threads, Clock clock, String name, Runnable onClose) {
        super(threads, Threads.GROUP, name);
        this.clock = clock;
        this.onClose = onClose;
    }

    /** Adds a ticker before the start. It returns whether it has work for the next tick. */
    void addTicker(BooleanSupplier ticker) {
        tickers.add(ticker);
    }

    /** Must be called when a ticker has got work, unless it has got that from a task. */
    void keepTicking() {
        if (isDozing) {
            execute(() -> { });
        }
    }

    /** Runs a task in the thread, and again if it runs out of memory. After {@link #close}, it may never run. */
    void execute(Runnable task) {
        tasks.add(task);
        wake();
    }

    Selector selector() {
        return selector;
    }

    @Override
    void start() {
        try {
            selector = Selector.open();
        } catch (IOException e) {
            throw new UncheckedIOException("cannot open a selector for the lockd client", e);
        }
        try {
            super.start();
        } catch (RuntimeException | Error e) {
            closeSelector();
            throw e;
        }
    }

    @Override
    void wake() {
        if (isSelecting.compareAndSet(true, false)) {
            selector.wakeup();
        }
    }

    /** The sockets come before the tick, so that after a pause a response that has arrived beats its timeout. */
    @Override
    void step() {
        select();
        long now = clock.now();
        if (now >= tickAt) {
            tick(now);
        }
        if (!tasks.isEmpty()) {
            isDozing = false;
            tickAt = Math.min(tickAt, now + TICK_MS);
            runTasks();
        }
    }

    @Override
    void finish() {
        try {
            runTasks();
            onClose.run();
        } finally {
            closeSelector();
        }
    }

    private void select() {
        long timeoutMs = tickAt - clock.now();
        isSelecting.set(true);
        try {
            if (timeoutMs > 0 && tasks.isEmpty() && !isClosed()) {
                selector.select(onReady, timeoutMs);
            } else {
                selector.selectNow(onReady);
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } finally {
            isSelecting.set(false);
        }
    }

    private void serve(SelectionKey key) {
        if (key.attachment() instanceof Runnable handler) {
            handler.run();
        }
    }

    private void tick(long now) {
        tickAt = now + TICK_MS;
        isDozing = true; // before the tickers look for work, or keepTicking could come too early
        boolean hasWork = false;
        for (BooleanSupplier ticker : tickers) {
            hasWork |= ticker.getAsBoolean();
        }
        isDozing = !hasWork;
        tickAt = now + (hasWork ? TICK_MS : DOZE_MS);
    }

    private void runTasks() {
        for (Runnable task = tasks.peek(); task != null; task = tasks.peek()) {
            threads.runUnlessOutOfMemory(task);
            tasks.remove();
        }
    }

    private void closeSelector() {
        try {
            selector.close();
        } catch (IOException e) {
            threads.logFailure(e);
        }
    }
}
