import java.time.Duration;
import lockd.LockdClient;
import lockd.Options;

/** Takes a lock with a TTL. */
public final class LongTtl {
    private LongTtl() {
    }

    /** The argument is the TTL in seconds. */
    public static void main(String[] args) throws InterruptedException {
        Duration ttl = Duration.ofSeconds(Long.parseLong(args[0]));
        try (LockdClient client = LockdClient.fromEnvironment()) {
            client.lock("long/a", Options.defaults().ttl(ttl)).close();
        }
    }
}
