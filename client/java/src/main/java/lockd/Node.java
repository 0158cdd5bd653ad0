package lockd;

/** One of the client's addresses. */
final class Node {
    final Address address;
    final Connections calls = new Connections();
    /** Renewals have their own connections and thread, so that a crowd of calls cannot delay them. */
    final Connections renewals = new Connections();

    /** When a request to it has last failed. */
    volatile long failedAt = -Clock.NEVER;

    /** Null for an IP address. The HttpClient resolves a name in the thread that sends, which can take seconds. */
    private final Threads.Worker resolver;

    Node(Address address, Threads threads) {
        this.address = address;
        resolver = address.isIp() ? null : threads.new Worker("lockd-resolver");
    }

    /** Runs a task that sends a request, without blocking the caller. */
    void dispatch(Runnable sending) {
        if (resolver == null) {
            sending.run();
        } else {
            resolver.execute(sending);
        }
    }

    void close() {
        calls.close();
        renewals.close();
        if (resolver != null) {
            resolver.close();
        }
    }

    @Override
    public String toString() {
        return address.toString();
    }
}
