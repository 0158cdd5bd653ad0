package lockd;

import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import lockd.Settings.Setting;

/**
 * "lockd run" gives its command LOCKD_ADDR and LOCKD_TOKEN_FILE, and empties LOCKD_CLIENT_DIR. If the command names a
 * directory of its own, those variables would silently override it, and the command would lock in the wrong cluster.
 * That is an error. Variables that the user has set still win over the directory.
 */
final class OuterRun {
    private final ClientDirectory directory;
    /** What the run has set, as its copies show. Null outside a run. */
    private final Setting addresses;
    private final Setting tokenFile;

    OuterRun(Map<String, String> environment, ClientDirectory directory) {
        this.directory = directory;
        addresses = original("LOCKD_ADDR", environment.get("_LOCKD_RUN_ADDR"));
        tokenFile = original("LOCKD_TOKEN_FILE", environment.get("_LOCKD_RUN_TOKEN_FILE"));
    }

    private static Setting original(String variable, String copy) {
        return copy == null ? null : new Setting(copy, variable);
    }

    /**
     * Checks the list that the client uses. One common address shows that both lead to one cluster: the file may have
     * followed the nodes since the run began.
     */
    void checkAddresses(Setting list) {
        if (list.equals(addresses) && directory.optionalFile("addresses") != null && !isDirectoryOfRun()) {
            requireSame(!Collections.disjoint(nodesOf(directory.addresses()), nodesOf(list)), "other addresses");
        }
    }

    /**
     * Returns whether the run has got its lock with the directory's access token. Then both mean one cluster, even if
     * the run uses a tunnel, or the directory has got other addresses since.
     */
    private boolean isDirectoryOfRun() {
        Setting own = directory.optionalFile("token");
        return own != null && tokenFile != null && Path.of(own.value()).normalize().equals(Path.of(tokenFile.value()));
    }

    /** Checks the file that the client uses, which may be null. */
    void checkTokenFile(Setting file) {
        Setting own = file != null && file.equals(tokenFile) ? directory.optionalFile("token") : null;
        if (own != null) {
            requireSame(AccessToken.read(own).equals(AccessToken.read(file)), "another access token");
        }
    }

    /** Leaves out what does not tell one cluster from another: the order, and the scheme, which the run may add. */
    private static Set<String> nodesOf(Setting list) {
        List<Address> all = Address.parseList(list);
        return all.stream().map(address -> address.base().split("://", 2)[1]).collect(Collectors.toSet());
    }

    private static void requireSame(boolean isSame, String difference) {
        Checks.require(isSame, ClientDirectory.VARIABLE + " has " + difference + " than the outer lockd run, whose "
                + "variables override it: unset LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE to use the directory");
    }
}
