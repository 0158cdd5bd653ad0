package lockd;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;

/**
 * A service can run for longer than any of the nodes that it knew at its start, while "lockd run" or an operator keeps
 * the file "addresses" current. So a client whose addresses are from that file reads it again after each failure. A
 * holder has no time to wait for every dead address first.
 *
 * <p>But the file may have been prepared for a move to another cluster, which would grant the same locks again. So a
 * new address is unproven until it has responded: its requests name the cluster that the client has seen, and only that
 * cluster's responses count. The old addresses stay in use beside a changed file, until one of two things happens:
 *
 * <ul>
 *   <li>One of the file's addresses responds, and so confirms the file. Its other addresses stay unproven, so a stray
 *       node of another cluster never takes over.
 *   <li>All addresses fail, old and new. The client forgets its cluster, and the next response names the new one.
 * </ul>
 */
final class AddressFile {
    private final Reloading<List<Address>> addresses;
    /** Since the last response. */
    private final Set<Node> failed = ConcurrentHashMap.newKeySet();

    /** The file's last usable content. */
    private List<Address> listed;
    private List<Address> unproven = List.of();
    /** Whether the old addresses are in use beside the listed ones. */
    private boolean isPending;
    /** Of the last response that has counted, or "". */
    private String cluster = "";

    AddressFile(List<Address> first, Reloading<List<Address>> addresses) {
        listed = first;
        this.addresses = addresses;
    }

    /** Returns the cluster for which a node has to respond, or "" if any will do. */
    synchronized String requiredCluster(Node node) {
        return unproven.contains(node.address) ? cluster : "";
    }

    /** Records that a node has responded for a cluster. Returns "", or the required one if that must not count. */
    synchronized String admit(Node node, String id, Nodes nodes) {
        String required = requiredCluster(node);
        if (!required.isEmpty() && !required.equals(id)) {
            return required;
        }
        if (id.isEmpty() || !nodes.all().contains(node)) {
            return "";
        }
        cluster = id;
        if (unproven.contains(node.address)) {
            unproven = unproven.stream().filter(address -> !address.equals(node.address)).toList();
        }
        if (isPending && listed.contains(node.address)) {
            dropOld(nodes);
        }
        return "";
    }

    void noteResponse() {
        if (!failed.isEmpty()) {
            failed.clear();
        }
    }

    /** Returns whether to reread. Without a known cluster, nothing can prove a new address, so all must fail first. */
    synchronized boolean noteFailure(Node node, Nodes nodes) {
        failed.add(node);
        return !cluster.isEmpty() || failed.containsAll(nodes.all());
    }

    /** If the file is unusable, its last content stays. A slow disk must not block others, so it holds no monitor. */
    void reread(Nodes nodes) {
        follow(addresses.reload(), nodes);
    }

    private synchronized void follow(List<Address> next, Nodes nodes) {
        if (!next.containsAll(listed) || !listed.containsAll(next)) {
            List<Address> proven = nodes.all().stream().map(node -> node.address)
                    .filter(address -> !unproven.contains(address)).toList();
            // If the next lines fail for a lack of memory, no new address is proven, and the next reread tries again.
            unproven = Stream.concat(unproven.stream(), next.stream())
                    .filter(address -> !proven.contains(address)).distinct().toList();
            nodes.replace(Stream.concat(next.stream(), proven.stream()).toList());
            listed = next;
            isPending = true;
        }
        if (isPending && (cluster.isEmpty() || failed.containsAll(nodes.all()))) {
            cluster = "";
            failed.clear();
            dropOld(nodes);
        }
    }

    private void dropOld(Nodes nodes) {
        nodes.replace(listed);
        isPending = false;
    }
}
