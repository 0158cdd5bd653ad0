package lockd;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * A service can run for longer than any of the nodes that it knew at its start, while "lockd run" or an operator keeps
 * the file "addresses" current. So a client whose addresses are from that file reads it again when no node serves it.
 * It does not do so earlier, because the file may have been prepared for a move to another cluster.
 */
final class AddressFile {
    private final Reloading<List<Address>> addresses;
    /** Since the last response or read. */
    private final Set<Node> failed = ConcurrentHashMap.newKeySet();

    AddressFile(Reloading<List<Address>> addresses) {
        this.addresses = addresses;
    }

    void noteResponse() {
        if (!failed.isEmpty()) {
            failed.clear();
        }
    }

    /** Returns whether all nodes have now failed, and then begins to count anew. */
    boolean noteFailure(Node node, List<Node> all) {
        failed.add(node);
        boolean areAllDown = failed.containsAll(all);
        if (areAllDown) {
            failed.clear();
        }
        return areAllDown;
    }

    /** Returns the previous addresses if the file is unusable. */
    List<Address> read() {
        return addresses.reload();
    }
}
