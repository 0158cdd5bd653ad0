import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import lockd.HeldLock;
import lockd.LockdClient;
import lockd.Options;

/** Holds locks with the Java client of a release until its input ends. */
public final class HoldLocks {
    private HoldLocks() {
    }

    /** The arguments are namespaces. */
    public static void main(String[] args) throws IOException, InterruptedException {
        try (LockdClient client = LockdClient.fromEnvironment()) {
            List<HeldLock> locks = new ArrayList<>();
            for (String namespace : args) {
                locks.add(client.lock(namespace + "/java", Options.defaults().ttl(Duration.ofSeconds(10))));
            }
            System.out.println("held");
            System.in.readAllBytes();
            for (HeldLock lock : locks) {
                lock.check(); // throws if the lock was lost
                lock.report(0);
                lock.close();
            }
        }
    }
}
