package lockd;

import java.time.Duration;

/** For tests of nested calls. The fake node grants a lock twice, so a new token shows that a call has not borrowed. */
abstract class NestedFixture extends Fixture {
    static final Options DETACHED = Options.defaults().detached();
    static final Options REENTRANT = Options.defaults().reentrant();
    static final Options SHARED = Options.defaults().shared();
    static final Options TRY = REENTRANT.waitFor(Duration.ZERO);

    long tokenOf(Options options) throws InterruptedException {
        return client.lock("a", options).call(HeldLock::token);
    }

    /** From now on, the node grants only the lock "b", as it would while a writer is queued for "a". */
    void queueWriter() {
        node.on("acquire", call -> "b".equals(call.lock()) ? node.grant(call) : FakeNode.problem(409, "lock_held"));
    }
}
