package lockd;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;
import lockd.Settings.Setting;

/**
 * Configures a {@link LockdClient}. Each setting replaces the variable that its method names.
 *
 * <p>{@code LOCKD_CLIENT_DIR} may name a directory from {@code lockd access token --save}. Its files {@code addresses},
 * {@code ca.pem} and {@code token} provide whatever the settings and the other variables leave out.
 */
public final class LockdClientBuilder {
    private static final long DEFAULT_TTL_MS = 30_000;

    /** By variable. */
    private final Map<String, Setting> settings = new HashMap<>();
    private final ClientDirectory directory;
    private final OuterRun outerRun;
    private final Clock clock;
    private String owner;
    private long ttlMs = DEFAULT_TTL_MS;

    LockdClientBuilder(Map<String, String> environment, Clock clock) {
        this.clock = clock;
        environment.forEach((name, value) -> {
            if (name.startsWith("LOCKD_") && !Settings.clean(value).isEmpty()) {
                settings.put(name, new Setting(value, name));
            }
        });
        directory = new ClientDirectory(settings.get(ClientDirectory.VARIABLE));
        outerRun = new OuterRun(environment, directory);
    }

    /**
     * Sets the nodes, such as {@code https://n1.example.com:8080}, in place of {@code LOCKD_ADDR}. The default is
     * {@code 127.0.0.1:8080}.
     */
    public LockdClientBuilder addresses(String... addresses) {
        return set("LOCKD_ADDR", String.join(",", List.of(addresses)), "addresses()");
    }

    /** Spreads clients over the addresses, in place of {@code LOCKD_SHUFFLE_ADDRS}. Otherwise all use the first. */
    public LockdClientBuilder shuffleAddresses(boolean isShuffled) {
        return set("LOCKD_SHUFFLE_ADDRS", String.valueOf(isShuffled), "shuffleAddresses()");
    }

    /** Refuses the responses of any other cluster, in place of {@code LOCKD_CLUSTER_ID}. */
    public LockdClientBuilder clusterId(String id) {
        return set("LOCKD_CLUSTER_ID", id, "clusterId()");
    }

    /** Sets an access token or a JWT, in place of {@code LOCKD_TOKEN} and {@code LOCKD_TOKEN_FILE}. */
    public LockdClientBuilder token(String token) {
        settings.remove("LOCKD_TOKEN_FILE");
        return set(AccessToken.VARIABLE, token, "token()");
    }

    /** Sets a file with an access token or a JWT, in place of {@code LOCKD_TOKEN_FILE}. You may replace the file. */
    public LockdClientBuilder tokenFile(Path file) {
        return set("LOCKD_TOKEN_FILE", file.toString(), "tokenFile()");
    }

    /** Sets a PEM file with the nodes' CAs, in place of {@code LOCKD_CACERT}. You may replace the file. */
    public LockdClientBuilder caFile(Path file) {
        return set("LOCKD_CACERT", file.toString(), "caFile()");
    }

    /** Sets PEM files in place of {@code LOCKD_CLIENT_CERT} and {@code LOCKD_CLIENT_KEY}. You may replace the files. */
    public LockdClientBuilder clientCertificate(Path certificate, Path key) {
        set("LOCKD_CLIENT_CERT", certificate.toString(), "the certificate of clientCertificate()");
        return set("LOCKD_CLIENT_KEY", key.toString(), "the key of clientCertificate()");
    }

    /** Sets the text that names this client to others. The default has the program and the host. */
    public LockdClientBuilder owner(String text) {
        owner = Checks.owner(text);
        return this;
    }

    /** Sets for how long a lock outlives a crashed holder, from a second to a day. The default is 30 seconds. */
    public LockdClientBuilder ttl(Duration ttl) {
        ttlMs = Checks.ttl(ttl);
        return this;
    }

    /**
     * Returns the client, and starts its threads. It sends no request yet.
     *
     * @throws IllegalArgumentException if a setting or one of its files is malformed
     * @throws IllegalStateException if Gson is missing, or older than 2.10
     */
    public LockdClient build() {
        GsonCheck.run();
        Preloading.run();
        Threads threads = new Threads();
        List<Address> addresses = parseAddresses();
        var token = new AccessToken(findTokenFile(), settings.get(AccessToken.VARIABLE), clock, threads);
        checkEncryption(addresses, token);
        var cluster = new ClusterCheck(settings.get("LOCKD_CLUSTER_ID"), threads);
        var nodes = new Nodes(addresses, addressFile(addresses, token, threads), threads, clock);
        var transport = new Transport(clock, threads, nodes, token, cluster, tlsFor(addresses, threads));
        var client = new LockdClient(new Session(transport, owner == null ? Settings.defaultOwner() : owner, ttlMs));
        threads.start();
        return client;
    }

    private LockdClientBuilder set(String variable, String value, String source) {
        settings.put(variable, new Setting(Objects.requireNonNull(value), source));
        return this;
    }

    /** LOCKD_TOKEN_FILE wins over LOCKD_TOKEN, but the directory's file does not. */
    private Setting findTokenFile() {
        Setting file = settings.get("LOCKD_TOKEN_FILE");
        outerRun.checkTokenFile(file);
        boolean needsDirectory = file == null && AccessToken.isAbsent(settings.get(AccessToken.VARIABLE));
        return needsDirectory ? directory.optionalFile("token") : file;
    }

    private List<Address> parseAddresses() {
        Setting given = settings.containsKey("LOCKD_ADDR") ? settings.get("LOCKD_ADDR") : directory.addresses();
        Setting list = Objects.requireNonNullElse(given, new Setting("127.0.0.1:8080", "the default"));
        outerRun.checkAddresses(list);
        return parseList(list, isShuffled());
    }

    private boolean isShuffled() {
        Setting shuffle = settings.get("LOCKD_SHUFFLE_ADDRS");
        String word = shuffle == null ? "" : Settings.clean(shuffle.value()).toLowerCase(Locale.ROOT);
        return List.of("1", "true", "yes", "on").contains(word);
    }

    private static List<Address> parseList(Setting list, boolean isShuffled) {
        List<Address> addresses = new ArrayList<>(Address.parseList(list));
        if (isShuffled) {
            Collections.shuffle(addresses);
        }
        return addresses;
    }

    private static void checkEncryption(List<Address> addresses, AccessToken token) {
        for (Address address : addresses) {
            Checks.require(token.current().isEmpty() || address.isConfidential(),
                    "the access token would reach " + address + " unencrypted: use an https:// address");
        }
    }

    /** Returns null unless the first addresses are from the directory. The builder may change after this call. */
    private AddressFile addressFile(List<Address> first, AccessToken token, Threads threads) {
        if (settings.containsKey("LOCKD_ADDR") || directory.optionalFile("addresses") == null) {
            return null;
        }
        boolean hasTls = first.stream().anyMatch(Address::isTls);
        boolean isShuffled = isShuffled();
        return new AddressFile(first, new Reloading<>(() -> {
            List<Address> addresses = parseList(directory.addresses(), isShuffled);
            checkEncryption(addresses, token);
            Checks.require(hasTls || addresses.stream().noneMatch(Address::isTls),
                    ClientDirectory.VARIABLE + ": the client has started without TLS, so https:// needs a restart");
            return addresses;
        }, clock, threads));
    }

    private Supplier<SSLContext> tlsFor(List<Address> addresses, Threads threads) {
        if (addresses.stream().noneMatch(Address::isTls)) {
            return () -> null; // the system's CAs are slow to load
        }
        Setting ca = settings.getOrDefault("LOCKD_CACERT", directory.optionalFile("ca.pem"));
        var files = new TlsFiles(ca, settings.get("LOCKD_CLIENT_CERT"), settings.get("LOCKD_CLIENT_KEY"));
        return new Reloading<>(files, clock, threads)::get;
    }
}
