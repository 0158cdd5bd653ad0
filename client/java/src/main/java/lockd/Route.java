package lockd;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.List;

/**
 * Where new connections to a node go.
 *
 * @param ips of the node, or of its proxy
 * @param proxy its host and port, or null for a direct connection
 * @param isGuess whether it is only the last known route. That may lead to another cluster by now, which would grant
 *     the same locks again, so only renewals take it.
 */
record Route(List<InetAddress> ips, int port, String proxy, boolean isGuess) {
    InetSocketAddress target() {
        return new InetSocketAddress(ips.get(0), port);
    }

    Route asGuess() {
        return new Route(ips, port, proxy, true);
    }

    /** Returns whether a connection along an earlier route still leads to the node. */
    boolean includes(Route earlier) {
        return port == earlier.port && (proxy == null) == (earlier.proxy == null) && ips.contains(earlier.ips.get(0));
    }
}
