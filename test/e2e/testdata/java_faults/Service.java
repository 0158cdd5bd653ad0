import java.io.IOException;
import java.io.InputStream;
import java.net.Proxy;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.function.Function;
import lockd.HeldLock;
import lockd.LockLostException;
import lockd.LockdClient;
import lockd.Options;

/**
 * A service that updates a fenced store under a lock, under two permits of a semaphore, and as a leader. Its arguments
 * are its name, the TTL in seconds, and the URL of the store. It exits at the end of its input, or at any failure.
 */
public final class Service {
    private static final int UPDATES_PER_TURN = 10;
    private static final long PAUSE_MS = 20;

    private final String name;
    private final String store;
    private final LockdClient client;

    private interface Worker {
        void run() throws IOException, InterruptedException;
    }

    private Service(String name, Duration ttl, String store) {
        this.name = name;
        this.store = store;
        client = LockdClient.builder().owner(name).ttl(ttl).build();
    }

    /** Starts the workers. */
    public static void main(String[] args) throws IOException {
        Service service = new Service(args[0], Duration.ofSeconds(Long.parseLong(args[1])), args[2]);
        Options permit = Options.defaults().semaphore(2).slots();
        Worker withPermit = () -> service.takeTurns("shop/printers", permit, lock -> "slot" + lock.slots().get(0));
        start(() -> service.takeTurns("shop/ledger", Options.defaults(), lock -> "lock"));
        start(withPermit);
        start(withPermit);
        start(() -> service.client.lead("shop/leader", lock -> service.update("leader", lock)));
        System.in.readAllBytes();
        System.exit(0);
    }

    private static void start(Worker worker) {
        new Thread(() -> {
            try {
                worker.run();
            } catch (IOException | InterruptedException | RuntimeException e) {
                e.printStackTrace();
            }
            System.exit(1);
        }).start();
    }

    private void takeTurns(String lockName, Options options, Function<HeldLock, String> resource)
            throws IOException, InterruptedException {
        while (true) {
            try (HeldLock lock = client.lock(lockName, options)) {
                update(resource.apply(lock), lock);
            } catch (LockLostException e) {
                System.err.println(name + ": " + e.getMessage());
            }
        }
    }

    /** Writes once more after a failed check, as if a pause had come between the two, so that the store must refuse. */
    private void update(String resource, HeldLock lock) throws IOException, InterruptedException {
        String query = "?service=" + name + "&resource=" + resource + "&token=" + lock.token();
        for (int i = 0; i < UPDATES_PER_TURN; i++) {
            String version = send("/read" + query);
            boolean hasPassed = false;
            try {
                lock.check();
                hasPassed = true;
            } finally {
                send("/write" + query + "&version=" + version + "&passed=" + hasPassed);
            }
            Thread.sleep(PAUSE_MS);
        }
    }

    /** Unlike an HttpClient, this continues when a deposed leader is interrupted. */
    private String send(String path) throws IOException {
        try (InputStream body = URI.create(store + path).toURL().openConnection(Proxy.NO_PROXY).getInputStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8);
        }
    }
}
