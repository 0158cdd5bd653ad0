package lockd;

import java.net.InetAddress;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;

/** One of the client's addresses. If it is a DNS name, new connections stay with one IP address until that fails. */
final class Node {
    final Address address;
    final Router router;
    final Pool pool = new Pool();

    /** When a request to it has last failed. */
    volatile long failedAt = -Clock.NEVER;

    /** The one that has failed last comes last. */
    private final List<InetAddress> failedIps = new ArrayList<>();

    Node(Address address, Threads threads, Clock clock) {
        this.address = address;
        router = new Router(threads, clock, address);
    }

    /** Narrows a route to its first IP address that has not failed, or else to the one that has failed longest ago. */
    synchronized Route chooseIp(Route route) {
        failedIps.retainAll(route.ips());
        InetAddress ip = Collections.min(route.ips(), Comparator.comparingInt(failedIps::indexOf));
        return new Route(List.of(ip), route.port(), route.proxy(), route.isGuess());
    }

    synchronized void avoid(InetAddress ip) {
        failedIps.remove(ip);
        failedIps.add(ip);
    }

    @Override
    public String toString() {
        return address.toString();
    }
}
