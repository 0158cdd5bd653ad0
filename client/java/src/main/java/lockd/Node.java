package lockd;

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
        calls = new Connections(address, threads);
        renewals = new Connections(address, threads);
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
