package lockd;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;

/** Chooses the first node for a request. The client stays with one until it fails. */
final class Nodes {
    private static final int MAX_LEADERS = 4096;
    /** For how long a leader that has failed is not addressed directly. */
    private static final long AVOID_MS = 10_000;

    private final Clock clock;
    private final Threads threads;
    /** Null unless the addresses are from the client's directory. */
    private final AddressFile file;
    private final AtomicBoolean isRereading = new AtomicBoolean();
    private final AtomicReference<Node> current;
    /** By namespace. Sending to the leader saves the nodes a hop. */
    private final Map<String, Node> leaders = new ConcurrentHashMap<>();

    /** It is replaced, and never modified. */
    private volatile List<Node> all;

    Nodes(List<Address> addresses, AddressFile file, Threads threads, Clock clock) {
        this.clock = clock;
        this.threads = threads;
        this.file = file;
        all = addresses.stream().map(address -> new Node(address, threads, clock)).toList();
        all.forEach(node -> threads.add(node.router));
        current = new AtomicReference<>(all.get(0));
    }

    List<Node> all() {
        return all;
    }

    Node current() {
        return current.get();
    }

    Node after(Node node) {
        List<Node> nodes = all;
        return nodes.get((nodes.indexOf(node) + 1) % nodes.size());
    }

    /** Returns all nodes, the best one for a namespace first. */
    List<Node> inOrderFor(String namespace) {
        Node leader = leaders.get(namespace);
        Node best = leader != null && clock.now() - leader.failedAt > AVOID_MS ? leader : current();
        List<Node> nodes = all;
        int first = Math.max(nodes.indexOf(best), 0); // it may just have been dropped
        List<Node> order = new ArrayList<>(nodes.subList(first, nodes.size()));
        order.addAll(nodes.subList(0, first));
        return order;
    }

    /** Of several requests that fail at one node, only the first moves on. */
    void noteFailure(Node node) {
        node.failedAt = clock.now();
        current.compareAndSet(node, after(node));
        if (file != null && file.noteFailure(node, this) && isRereading.compareAndSet(false, true)) {
            try {
                file.reread(this);
            } catch (OutOfMemoryError e) { // also for a lack of threads; the next failure tries again
                threads.logFailure(e);
            } finally {
                isRereading.set(false);
            }
        }
    }

    void noteResponse() {
        if (file != null) {
            file.noteResponse();
        }
    }

    /** Returns the cluster for which a node has to respond, or "" if any will do. */
    String requiredCluster(Node node) {
        return file == null ? "" : file.requiredCluster(node);
    }

    /** See {@link AddressFile#admit}. */
    String admit(Node node, String id) {
        return file == null ? "" : file.admit(node, id, this);
    }

    /**
     * Changes the configured addresses. A new one comes next. Then old and new ones alternate, because either kind may
     * all be silent. Only the file calls this, with its monitor.
     */
    void replace(List<Address> addresses) {
        int position = Math.max(all.indexOf(current()), 0);
        boolean isFirst = true;
        for (Address address : addresses) {
            if (all.stream().noneMatch(node -> node.address.equals(address))) {
                Node added = new Node(address, threads, clock);
                List<Node> grown = new ArrayList<>(all);
                grown.add(position, added);
                threads.addAndStart(added.router);
                all = grown;
                position = (position + 2) % grown.size();
                if (isFirst) {
                    current.set(added);
                }
                isFirst = false;
            }
        }
        for (Node node : all) {
            if (!addresses.contains(node.address)) {
                all = all.stream().filter(other -> other != node).toList();
                current.compareAndSet(node, all.get(0));
                leaders.clear();
                node.pool.close();
                node.router.stop();
            }
        }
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
