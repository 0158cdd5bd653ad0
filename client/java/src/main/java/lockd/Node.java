package lockd;

/** One of the client's addresses. */
final class Node {
    final Address address;
    final Router router;
    final Pool pool = new Pool();

    /** When a request to it has last failed. */
    volatile long failedAt = -Clock.NEVER;

    Node(Address address, Threads threads, Clock clock) {
        this.address = address;
        router = threads.add(new Router(threads, clock, address));
    }

    @Override
    public String toString() {
        return address.toString();
    }
}
