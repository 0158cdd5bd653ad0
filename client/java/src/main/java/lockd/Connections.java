package lockd;

import java.net.http.HttpClient;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/**
 * Connections to one node.
 *
 * <p>An {@link HttpClient} keeps its idle connections for twenty minutes, reuses the oldest first, and cannot be told
 * to drop them. After a power loss behind a balancer they are all dead, and each would cost a request its timeout. They
 * also keep the certificates with which they were opened. In both cases this class therefore replaces the whole
 * HttpClient, and closes the old one when its requests have completed.
 */
final class Connections {
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(10);
    private static final long EXIT_TIMEOUT_MS = 1000;
    /** Just below the delay of a request's second copy, which thus gets a new connection. */
    private static final long MAX_SILENCE_MS = 800;
    /** Bounds the threads. A wait keeps its pool for up to a minute. */
    private static final int MAX_DRAINING = 8;

    private final Address address;
    /** Null for an IP address. */
    private final Resolver resolver;
    /** The earlier pools that still have requests. */
    private final List<Pool> draining = new ArrayList<>();

    private Pool current;
    private boolean isClosed;

    /** One HttpClient. Its fields are guarded by the Connections. */
    static final class Pool {
        final HttpClient client;
        private final Thread selector;
        private final SSLContext tls;
        private int requests;
        /** An upper bound, because the node may have closed some. */
        private int idleConnections;
        /** When the first request was sent since the last response. */
        private long silentSince = Clock.NEVER;

        private Pool(HttpClient client, Thread selector, SSLContext tls) {
            this.client = client;
            this.selector = selector;
            this.tls = tls;
        }

        private boolean mayHaveDeadConnections(long now) {
            return idleConnections > 0 && now - silentSince >= MAX_SILENCE_MS;
        }
    }

    Connections(Address address, Resolver resolver) {
        this.address = address;
        this.resolver = resolver;
    }

    /** Runs a task that sends a request to the given address, without blocking the caller. */
    void dispatch(Consumer<Address> sending) {
        if (resolver == null) {
            sending.accept(address);
        } else {
            resolver.dispatch(sending);
        }
    }

    /** Opens the first pool before a request needs it. */
    synchronized void prepare(SSLContext tls) {
        current = open(tls);
    }

    /** Returns the pool for a request, which must be given back. */
    synchronized Pool take(SSLContext tls, long now) {
        if (isClosed) {
            throw new ClientClosedException();
        }
        if (current == null || !current.selector.isAlive()) {
            current = open(tls);
        } else if ((current.mayHaveDeadConnections(now) || current.tls != tls) && draining.size() < MAX_DRAINING) {
            Pool previous = current;
            current = open(tls);
            draining.add(previous);
            closeIfDrained(previous);
        }
        current.requests++;
        current.idleConnections = Math.max(current.idleConnections - 1, 0);
        current.silentSince = Math.min(current.silentSince, now);
        return current;
    }

    /** Ends a request. Only a whole response leaves its connection open. */
    synchronized void giveBack(Pool pool, boolean hasWholeResponse) {
        pool.requests--;
        if (hasWholeResponse) {
            pool.idleConnections++;
            pool.silentSince = Clock.NEVER;
        }
        closeIfDrained(pool);
    }

    private void closeIfDrained(Pool pool) {
        if (pool.requests == 0 && draining.remove(pool)) {
            pool.selector.interrupt();
        }
    }

    /** Closes all connections, and waits briefly for their threads to exit. */
    void close() {
        List<Pool> pools;
        synchronized (this) {
            isClosed = true;
            pools = new ArrayList<>(draining);
            if (current != null) {
                pools.add(current);
            }
        }
        for (Pool pool : pools) {
            pool.selector.interrupt();
            Waits.uninterruptibly(EXIT_TIMEOUT_MS, ms -> {
                pool.selector.join(Math.max(ms, 1));
                return true;
            });
        }
        if (resolver != null) {
            resolver.close();
        }
    }

    /**
     * Java 17 has no way to close an HttpClient, but its one thread closes all connections and exits when it is
     * interrupted. That thread is in the group of its creator. So the client is built in a thread of our own group,
     * where the new selector cannot be taken for one of the application.
     */
    private Pool open(SSLContext tls) {
        Executor inNewThread = task -> Threads.newDaemon("lockd-connect", task).start();
        return CompletableFuture.supplyAsync(() -> build(address, tls), inNewThread).join();
    }

    private static synchronized Pool build(Address address, SSLContext tls) {
        Set<Thread> before = selectors();
        HttpClient client = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1) // one dead connection must not hold all requests
                .followRedirects(HttpClient.Redirect.NEVER) // they would take the credentials elsewhere
                .connectTimeout(CONNECT_TIMEOUT)
                .sslContext(address.isIp() ? tls : NamedTls.of(tls, address.host()))
                .executor(Runnable::run) // nothing that it runs blocks; the default has a thread for each request
                .build();
        Set<Thread> added = selectors();
        added.removeAll(before);
        if (added.size() != 1) {
            throw new IllegalStateException("this JDK's HttpClient has " + added.size() + " selector threads");
        }
        return new Pool(client, added.iterator().next(), tls);
    }

    private static Set<Thread> selectors() {
        Thread[] threads = new Thread[2 * Threads.GROUP.activeCount() + 64];
        Set<Thread> found = new HashSet<>(Arrays.asList(threads).subList(0, Threads.GROUP.enumerate(threads)));
        found.removeIf(thread -> !thread.getName().endsWith("SelectorManager"));
        return found;
    }
}
