package lockd;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;

/** Finds the route to one node. It has a thread of its own, because DNS and the JVM's ProxySelector can block. */
final class Router extends Loop {
    /** The JVM's own cache decides how often DNS is queried. */
    private static final long MAX_AGE_MS = 1000;

    private final Address address;
    private final Clock clock;
    /** A default that the application sets later must not move the renewals of a held lock. */
    private final ProxySelector selector = ProxySelector.getDefault();
    private final Queue<Runnable> waiting = new ConcurrentLinkedQueue<>();

    private volatile boolean isWanted;
    private volatile long wantedAt;
    private volatile Lookup last;
    private volatile Route lastKnown;

    /**
     * The outcome of a search, with either a route or an error.
     *
     * @param proxy as in {@link Route}, but also known if its name cannot be resolved
     */
    record Lookup(Route route, Exception error, String proxy, long at) {
    }

    Router(Threads threads, Clock clock, Address address) {
        super(threads, Threads.GROUP.getParent(), "lockd-router");
        this.address = address;
        this.clock = clock;
    }

    /** Returns a recent lookup. Without one, it begins another, and returns null. */
    Lookup recent(long now) {
        Lookup lookup = last;
        if (lookup != null && now - lookup.at < MAX_AGE_MS) {
            return lookup;
        }
        if (!isWanted) {
            wantedAt = now;
            isWanted = true;
        }
        wake();
        return null;
    }

    /** Returns when the newest lookup was requested. */
    long wantedAt() {
        return wantedAt;
    }

    /** Calls a task in the router's thread when the next lookup is over. */
    void notifyLater(Runnable task) {
        if (!waiting.contains(task)) {
            waiting.add(task);
        }
    }

    /** Returns the route of the last lookup that has succeeded, or null. */
    Route lastKnown() {
        return lastKnown;
    }

    @Override
    void step() {
        if (!isWanted) {
            park(Clock.NEVER);
            return;
        }
        Lookup lookup = lookUp();
        lastKnown = lookup.route == null ? lastKnown : lookup.route;
        last = lookup;
        isWanted = false;
        for (Runnable task = waiting.poll(); task != null; task = waiting.poll()) {
            task.run();
        }
    }

    private Lookup lookUp() {
        String proxyName = null;
        try {
            InetSocketAddress proxy = selectProxy();
            if (proxy == null) {
                return found(List.of(InetAddress.getAllByName(address.host())), address.port(), null);
            }
            proxyName = proxy.getHostString() + ":" + proxy.getPort();
            List<InetAddress> ips = proxy.isUnresolved()
                    ? List.of(InetAddress.getAllByName(proxy.getHostString())) : List.of(proxy.getAddress());
            return found(ips, proxy.getPort(), proxyName);
        } catch (UnknownHostException | RuntimeException e) {
            return new Lookup(null, e, proxyName, clock.now());
        }
    }

    private Lookup found(List<InetAddress> ips, int port, String proxy) {
        return new Lookup(new Route(ips, port, proxy, false), null, proxy, clock.now());
    }

    /** Like the JDK's HttpClient, it looks only at the first choice, and ignores SOCKS. */
    private InetSocketAddress selectProxy() {
        List<Proxy> choices = selector == null ? List.of() : selector.select(URI.create(address.base() + "/"));
        boolean hasProxy = !choices.isEmpty() && choices.get(0).type() == Proxy.Type.HTTP;
        return hasProxy ? (InetSocketAddress) choices.get(0).address() : null;
    }
}
