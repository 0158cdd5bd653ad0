package lockd;


import java.time.Duration;

/** For tests of nested calls. The fake node grants a lock twice, so a new token shows that a call has not borrowed. */
abstract class NestedFixture extends Fixture {
    static final Options DETACHED = Options.defaults().detached();
    static final Options REENTRANT = Options.defaults().reentrant();
    static final Options TRY = REENTRANT.waitFor(Duration.ZERO);

    long tokenOf(Options options) throws InterruptedException {
        return client.lock("a", options).call(HeldLock::token);
    }

    /** Returns a lock that belongs to no thread, like that of a task elsewhere. */
    HeldLock detached(String name) throws InterruptedException {
        return client.lock(name, DETACHED);
    }
}
