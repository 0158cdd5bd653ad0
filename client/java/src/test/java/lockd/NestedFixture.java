package lockd;

import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.LockSupport;

/** For tests of nested calls. The fake node grants a lock twice, so a new token shows that a call has not borrowed. */
abstract class NestedFixture extends Fixture {
    static final Options DETACHED = Options.defaults().detached();
    static final Options REENTRANT = Options.defaults().reentrant();
    static final Options TRY = REENTRANT.waitFor(Duration.ZERO);

    /** A call in a thread of its own. */
    record Waiting<T>(Thread thread, Future<T> result) {
    }

    long tokenOf(Options options) throws InterruptedException {
        return client.lock("a", options).call(HeldLock::token);
    }

    /** Returns a lock that belongs to no thread, like that of a task elsewhere. */
    HeldLock detached(String name) throws InterruptedException {
        return client.lock(name, DETACHED);
    }

    /** Is {@link #detached} for a borrower of the lock "a". */
    HeldLock borrow(HeldLock lender) throws InterruptedException {
        return client.lock("a", REENTRANT.detached().inside(lender));
    }

    /** Starts a call, and returns when it waits on a Condition. In Object.wait, a virtual thread pins its carrier. */
    static <T> Waiting<T> waiting(Callable<T> call) throws InterruptedException {
        FutureTask<T> task = new FutureTask<>(call);
        Thread thread = new Thread(task, THREAD_NAME);
        thread.setDaemon(true);
        thread.start();
        while (!(LockSupport.getBlocker(thread) instanceof Condition)) {
            assertFalse(task.isDone(), "the call has not waited");
            Thread.sleep(1);
        }
        return new Waiting<>(thread, task);
    }
}
