package lockd;

import java.io.IOException;
import java.nio.channels.spi.AbstractInterruptibleChannel;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;

/** Code of the application that blocks must not delay the report of another lock's loss. */
class BlockedApplicationTest extends Fixture {
    /** Like a file on a hung disk, it can be closed only when its write has ended. */
    private static final class HungChannel extends AbstractInterruptibleChannel {
        private final CountDownLatch isWriting = new CountDownLatch(1);
        private final CountDownLatch isClosing = new CountDownLatch(1);
        private final Semaphore disk = new Semaphore(0);

        void write() throws IOException {
            begin();
            isWriting.countDown();
            disk.acquireUninterruptibly();
            end(true);
        }

        @Override
        protected void implCloseChannel() {
            isClosing.countDown();
            disk.acquireUninterruptibly();
        }
    }

    @Test
    void loggerDelaysNoListener() throws Exception {
        Semaphore output = new Semaphore(0);
        Logger.getLogger("lockd").setFilter(entry -> {
            output.acquireUninterruptibly();
            return false;
        });
        CountDownLatch told = new CountDownLatch(1);
        HeldLock lock = client.lock("a");
        lock.onLoss(loss -> {
            throw new IllegalStateException("this is logged");
        });
        lose(lock);
        await(output::hasQueuedThreads);
        lock.onLoss(loss -> told.countDown());
        told.await();
        output.release();
    }

    @Test
    void hungChannelDelaysNoInterrupt() throws Exception {
        HungChannel channel = new HungChannel();
        Future<Void> writer = inThread(() -> client.lock("a").call(lock -> {
            channel.write();
            return null;
        }));
        channel.isWriting.await();
        node.on("keepalive", call -> FakeNode.HANG);
        sleepMachine(Duration.ofHours(2));
        channel.isClosing.await();

        Future<Void> other = runInThread("b", lock -> awaitInterrupt());
        sleepMachine(Duration.ofHours(2));
        assertFailsWith(LockLostException.class, other);
        channel.disk.release(2);
        assertFailsWith(LockLostException.class, writer);
    }
}
