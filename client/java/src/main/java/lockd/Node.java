package lockd;

import java.util.concurrent.atomic.AtomicReference;

/** One of the client's addresses. */
final class Node {
    final Address address;
    final Connections calls;
    /** Renewals have their own connections and threads, so that a crowd of calls cannot delay them. */
    final Connections renewals;

    /** When a request to it has last failed. */
    volatile long failedAt = -Clock.NEVER;

    Node(Address address, Threads threads) {
        this.address = address;
        AtomicReference<Address> lastKnown = new AtomicReference<>();
        calls = new Connections(address, address.isIp() ? null : new Resolver(address, threads, lastKnown, false));
        renewals = new Connections(address, address.isIp() ? null : new Resolver(address, threads, lastKnown, true));
    }

    void close() {
        calls.close();
        renewals.close();
    }

    @Override
    public String toString() {
        return address.toString();
    }
}
