package lockd;

import java.net.http.HttpClient;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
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

    private Pool current;
    /** The previous pool while it has requests. There is at most one, which bounds the threads. */
    private Pool draining;
    private boolean isClosed;

    /** One HttpClient. Its fields are guarded by the Connections. */
    static final class Pool {
        final HttpClient client;
        private final Thread selector;
        private final SSLContext tls;
        private int requests;
        private boolean isSuspect;

        private Pool(HttpClient client, Thread selector, SSLContext tls) {
            this.client = client;
            this.selector = selector;
            this.tls = tls;
        }
    }

    /** Returns the pool for a request, which must be given back. */
    synchronized Pool take(SSLContext tls) {
        if (isClosed) {
            throw new ClientClosedException();
        }
        if (current == null || !current.selector.isAlive()) {
            current = open(tls);
        } else if ((current.isSuspect || current.tls != tls) && draining == null) {
            Pool next = open(tls);
            draining = current;
            current = next;
            closeIfDrained();
        }
        current.requests++;
        return current;
    }

    /** Ends a request. If it has timed out, the idle connections beside it may be dead too. */
    synchronized void giveBack(Pool pool, boolean hasTimedOut) {
        pool.requests--;
        pool.isSuspect |= hasTimedOut;
        closeIfDrained();
    }

    private void closeIfDrained() {
        if (draining != null && draining.requests == 0) {
            draining.selector.interrupt();
            draining = null;
        }
    }

    /** Closes all connections, and waits briefly for their threads to exit. */
    void close() {
        Pool[] pools;
        synchronized (this) {
            isClosed = true;
            pools = new Pool[] {current, draining};
        }
        for (Pool pool : pools) {
            if (pool != null) {
                pool.selector.interrupt();
                Waits.uninterruptibly(EXIT_TIMEOUT_MS, ms -> {
                    pool.selector.join(Math.max(ms, 1));
                    return true;
                });
            }
        }
    }

    /**
     * Java 17 has no way to close an HttpClient, but its one thread closes all connections and exits when it is
     * interrupted. That thread is in the group of its creator. So the client is built in a thread of our own group,
     * where the new selector cannot be taken for one of the application.
     */
    private static Pool open(SSLContext tls) {
        return CompletableFuture.supplyAsync(() -> build(tls), task -> Threads.newDaemon("lockd-connect", task).start())
                .join();
    }

    private static synchronized Pool build(SSLContext tls) {
        Set<Thread> before = selectors();
        HttpClient client = HttpClient.newBuilder()
                .version(HttpClient.Version.HTTP_1_1) // one dead connection must not hold all requests
                .followRedirects(HttpClient.Redirect.NEVER) // they would take the credentials elsewhere
                .connectTimeout(CONNECT_TIMEOUT)
                .sslContext(tls)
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
