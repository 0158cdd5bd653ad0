package lockd;

import java.util.function.Consumer;

/** One listener of {@link HeldLock#onLoss}. */
final class LossListener extends Courier.Errand {
    private final HeldLock lock;
    private final Consumer<LockLostException> listener;

    LossListener(HeldLock lock, Consumer<LockLostException> listener) {
        this.lock = lock;
        this.listener = listener;
    }

    @Override
    void run() {
        lock.awaitInterrupt();
        try {
            listener.accept(loss());
        } catch (RuntimeException | Error e) {
            if (Threads.isOutOfMemory(e) && lock.scope.isOpen()) {
                throw e; // the work has probably not been told
            }
            lock.scope.session.threads.logFailure(e);
        }
    }

    private LockLostException loss() {
        try {
            return new LockLostException(lock.stopReason());
        } catch (VirtualMachineError e) {
            return lock.scope.session.watchdog.spareLoss;
        }
    }
}
