package lockd;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;

/** Chooses the first node for a request. The client stays with one until it fails. */
final class Nodes {
    private static final int MAX_LEADERS = 4096;
    /** For how long a leader that has failed is not addressed directly. */
    private static final long AVOID_MS = 10_000;

    final List<Node> all;

    private final Clock clock;
    private final AtomicReference<Node> current;
    /** By namespace. Sending to the leader saves the nodes a hop. */
    private final Map<String, Node> leaders = new ConcurrentHashMap<>();

    Nodes(List<Node> all, Clock clock) {
        this.all = List.copyOf(all);
        this.clock = clock;
        current = new AtomicReference<>(all.get(0));
    }

    Node current() {
        return current.get();
    }

    Node after(Node node) {
        return all.get((all.indexOf(node) + 1) % all.size());
    }

    /** Returns all nodes, the best one for a namespace first. */
    List<Node> inOrderFor(String namespace) {
        Node leader = leaders.get(namespace);
        int first = all.indexOf(leader != null && clock.now() - leader.failedAt > AVOID_MS ? leader : current());
        List<Node> order = new ArrayList<>(all.subList(first, all.size()));
        order.addAll(all.subList(0, first));
        return order;
    }

    /** Of several requests that fail at one node, only the first moves on. */
    void noteFailure(Node node) {
        node.failedAt = clock.now();
        current.compareAndSet(node, after(node));
    }

    /** Follows the header Lockd-Leader, but only to a configured address: any other may lead to another cluster. */
    void noteLeader(String namespace, String hint) {
        if (leaders.size() >= MAX_LEADERS) {
            leaders.clear();
        }
        all.stream().filter(node -> node.address.isNamedBy(hint)).findFirst()
                .ifPresentOrElse(node -> leaders.put(namespace, node), () -> leaders.remove(namespace));
    }
}
