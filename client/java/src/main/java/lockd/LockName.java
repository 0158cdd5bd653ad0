package lockd;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** The name of a lock. */
record LockName(String namespace, String lock) {
    private static final Pattern NAMESPACE = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,127}");
    private static final int MAX_LOCK_BYTES = 512;

    /** Splits a name at its first slash. */
    static LockName parse(String name) {
        int slash = name.indexOf('/');
        String namespace = slash < 0 ? "default" : name.substring(0, slash);
        String lock = Checks.text("the name of a lock", name.substring(slash + 1), MAX_LOCK_BYTES);
        Checks.require(NAMESPACE.matcher(namespace).matches(),
                "a namespace, the part of a name before its first slash, must begin with a letter or digit, "
                        + "and be 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-'");
        Checks.require(!lock.isEmpty() && !".".equals(lock) && !"..".equals(lock),
                "write the name of a lock as \"namespace/lock\", where the lock is not empty, \".\" or \"..\"");
        return new LockName(namespace, lock);
    }

    static String join(List<LockName> names) {
        return names.stream().map(LockName::toString).collect(Collectors.joining(", "));
    }

    /** Returns the path of a route such as "/acquire". The lock is in the query, where no proxy changes it. */
    String path(String route) {
        String encoded = URLEncoder.encode(lock, StandardCharsets.UTF_8).replace("+", "%20");
        return "/v1/namespaces/" + namespace + "/locks/-" + route + "?lock=" + encoded;
    }

    @Override
    public String toString() {
        return namespace + "/" + lock;
    }
}
