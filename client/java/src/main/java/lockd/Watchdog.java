package lockd;

import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Objects;

/**
 * Checks all open locks at each tick, and tells the work under those that are lost.
 *
 * <p>It must do so in a process that has no memory, thread or descriptor left. So it allocates nothing until each task
 * has its interrupt and each listener its call, and it finds its work anew at each tick, which repeats whatever has
 * failed. It never blocks, and leaves the interrupts and the listeners to a {@link Courier} each.
 */
final class Watchdog extends Loop {
    /** For listeners, if there is no memory for an exception of their own. */
    final LockLostException spareLoss = new LockLostException("lost a lock, and the JVM is out of memory");

    private final Clock clock;
    private final BitSet usedSlots = new BitSet();
    /** The thread reads it without a lock. Each change ends with a write of this field, which publishes it. */
    private volatile HeldLock[] slots = new HeldLock[16];
    private volatile int count;
    private volatile boolean isIdle;

    Watchdog(Threads threads, Clock clock) {
        super(threads, Threads.GROUP, "lockd-watchdog");
        this.clock = clock;
    }

    /** Returns the slot to pass to {@link #remove}. */
    synchronized int add(HeldLock lock) {
        int slot = usedSlots.nextClearBit(0);
        HeldLock[] locks = slot < slots.length ? slots : Arrays.copyOf(slots, 2 * slots.length);
        usedSlots.set(slot);
        locks[slot] = lock;
        slots = locks;
        count++;
        if (isIdle) {
            wake();
        }
        return slot;
    }

    synchronized void remove(int slot) {
        HeldLock[] locks = slots;
        locks[slot] = null;
        slots = locks;
        usedSlots.clear(slot);
        count--;
    }

    /** Returns the locks that have not been closed. */
    synchronized List<HeldLock> locks() {
        return Arrays.stream(slots).filter(Objects::nonNull).toList();
    }

    @Override
    void step() {
        long now = clock.nowOrLater();
        for (HeldLock lock : slots) {
            if (lock != null) {
                lock.tellIfStopped(now);
            }
        }
        threads.interrupts.relieveIfStuck(now);
        park(threads.interrupts.hasWaitingErrands() ? Courier.PATIENCE_MS : TICK_MS);
        isIdle = true;
        if (count == 0) {
            park(Clock.NEVER);
        }
        isIdle = false;
    }
}
