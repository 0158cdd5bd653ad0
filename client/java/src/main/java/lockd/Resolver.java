package lockd;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/**
 * Resolves the DNS name of a node before a request.
 *
 * <p>An HttpClient resolves the name for each request, even with an open connection, and in the thread that sends. An
 * outage of DNS would thus cost every holder its lock. So requests are sent from a thread of their own, and a renewal
 * goes to the last known IP address while lookups fail or hang. Other requests do not, because that address may have
 * passed to another cluster, which would grant the same locks again.
 */
final class Resolver {
    /** For how long a renewal waits for a lookup. The shortest TTL leaves more time than this. */
    private static final long PATIENCE_MS = 200;

    private final Address address;
    private final Threads threads;
    private final Threads.Worker lookups;
    private final AtomicReference<Address> lastKnown;
    private final boolean isForRenewals;

    /** The resolvers of one node share lastKnown, so that the acquire finds an address for the first renewal. */
    Resolver(Address address, Threads threads, AtomicReference<Address> lastKnown, boolean isForRenewals) {
        this.address = address;
        this.threads = threads;
        this.lastKnown = lastKnown;
        this.isForRenewals = isForRenewals;
        lookups = threads.new Worker(Threads.GROUP, "lockd-resolver");
    }

    /** Calls a task once, in another thread, with the address to which it should send its request. */
    void dispatch(Consumer<Address> sending) {
        CompletableFuture<Address> chosen = new CompletableFuture<>();
        chosen.thenAccept(sending);
        Future<?> lookup = lookups.after(0, () -> chosen.complete(choose()));
        Address fallback = fallback();
        if (fallback != address) {
            Future<?> patience = threads.timers.after(PATIENCE_MS, () -> {
                lookup.cancel(false); // or they would pile up behind one that hangs
                chosen.complete(fallback);
            });
            chosen.thenRun(() -> patience.cancel(false));
        }
    }

    /** Prefers the name, by which a proxy may route. The JVM caches the lookup for the HttpClient. */
    private Address choose() {
        try {
            lastKnown.set(address.withIp(InetAddress.getByName(address.host())));
            return address;
        } catch (UnknownHostException e) { // without a fallback, the request fails with the same error
            return fallback();
        }
    }

    private Address fallback() {
        Address known = lastKnown.get();
        return isForRenewals && known != null ? known : address;
    }

    void close() {
        lookups.close();
    }
}
