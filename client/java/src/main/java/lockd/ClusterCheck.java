package lockd;

import java.util.Locale;
import lockd.Settings.Setting;

/**
 * Checks which cluster each response is from. An address can come to lead to another cluster, which would grant the
 * same locks again and report our leases as unknown. A client that knows its cluster's id treats such a node as one
 * that is down. Any other client can only warn.
 */
final class ClusterCheck {
    static final String HEADER = "Lockd-Cluster";

    /** "" accepts any cluster. */
    final String wanted;

    private final Threads threads;
    private volatile String firstId;
    private Node firstNode;
    private boolean hasWarned;

    /** The id may be null. */
    ClusterCheck(Setting id, Threads threads) {
        this.threads = threads;
        wanted = id == null ? "" : Settings.clean(id.value()).toUpperCase(Locale.ROOT);
        Checks.require(wanted.isEmpty() || wanted.matches("[A-Z2-7]{24}"),
                id + " is malformed: expected the 24 letters and digits that \"lockd cluster status\" shows");
    }

    /**
     * Returns the failure that replaces a response, or null if the response counts.
     *
     * @param id that the response names, or ""
     * @param isInconclusive whether it is an error that says nothing about a lock. Proxies and starting nodes know
     *     no id.
     */
    Failure check(Node node, String id, boolean isInconclusive) {
        if (wanted.isEmpty()) {
            if (!id.isEmpty() && !id.equals(firstId)) {
                noteCluster(node, id);
            }
            return null;
        }
        if (id.equals(wanted) || id.isEmpty() && isInconclusive) {
            return null;
        }
        String why = id.isEmpty()
                ? "the response names no cluster: a proxy may drop the header " + HEADER
                : "the node belongs to cluster " + Wire.JSON.toJson(id);
        return Failure.of(Failure.Kind.FOREIGN, "LOCKD_CLUSTER_ID is " + wanted + ", but " + why);
    }

    private synchronized void noteCluster(Node node, String id) {
        if (firstId == null) {
            firstId = id;
            firstNode = node;
        } else if (!id.equals(firstId) && !hasWarned) {
            hasWarned = true;
            threads.warn("two clusters have responded, " + Wire.JSON.toJson(firstId) + " at " + firstNode + " and "
                    + Wire.JSON.toJson(id) + " at " + node + "; unless one has replaced the other, a lock can have "
                    + "two holders: set LOCKD_CLUSTER_ID to the right one");
        }
    }
}
