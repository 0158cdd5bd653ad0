package lockd;

import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsExchange;
import com.sun.net.httpserver.HttpsParameters;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLParameters;

/** A node that grants every single lock for an hour, unless a test replaces a route. It records the requests. */
final class FakeNode implements AutoCloseable {
    static final String THREAD_NAME = "fake-node";
    static final String LEASE_SECRET = "s3cret-of-a-lease";
    static final long TTL_MS = 3_600_000;
    /** Keeps the request open until the node closes. */
    static final Reply HANG = new Reply(0, "hang");
    /** Closes the connection without a response. */
    static final Reply DROP = new Reply(0, "drop");

    final List<Call> calls = new CopyOnWriteArrayList<>();

    /** Whether it closes each connection after its first response. */
    volatile boolean closesConnections;

    private final HttpServer server;
    private final ExecutorService handlers = Executors.newCachedThreadPool(task -> new Thread(task, THREAD_NAME));
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Map<String, Function<Call, Reply>> routes = new ConcurrentHashMap<>();
    private final Map<String, Long> tokensByKey = new ConcurrentHashMap<>();
    private final AtomicLong lastToken = new AtomicLong();

    /**
     * One request.
     *
     * @param route the last part of the path, or "cancel"
     * @param caller the subject of the client certificate, or else the header Authorization
     */
    record Call(String route, String lock, String key, String caller, String body) {
    }

    record Reply(int status, String body) {
    }

    FakeNode() throws IOException {
        this(HttpServer.create());
    }

    private FakeNode(HttpServer server) throws IOException {
        this.server = server;
        on("acquire", this::grant);
        on("keepalive", FakeNode::renew);
        on("release", call -> new Reply(200, "{}"));
        on("cancel", call -> new Reply(204, ""));
        server.bind(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::handle);
        server.setExecutor(handlers);
        server.start();
    }

    /** Returns a node that requires a client certificate. */
    static FakeNode withTls(SSLContext context) throws IOException {
        HttpsServer server = HttpsServer.create();
        server.setHttpsConfigurator(new HttpsConfigurator(context) {
            @Override
            public void configure(HttpsParameters connection) {
                SSLParameters parameters = context.getDefaultSSLParameters();
                parameters.setNeedClientAuth(true);
                connection.setSSLParameters(parameters);
            }
        });
        return new FakeNode(server);
    }

    static Reply problem(int status, String code) {
        return new Reply(status, Wire.JSON.toJson(Map.of("code", code)));
    }

    int port() {
        return server.getAddress().getPort();
    }

    String address() {
        return "127.0.0.1:" + port();
    }

    void on(String route, Function<Call, Reply> handler) {
        routes.put(route, handler);
    }

    List<Call> calls(String route) {
        return calls.stream().filter(call -> call.route().equals(route)).toList();
    }

    /** Returns the lock of each call of a route. The copies that a slow machine causes count once. */
    List<String> locks(String route) {
        return calls(route).stream().map(call -> List.of(call.key(), call.lock())).distinct()
                .map(pair -> pair.get(1)).toList();
    }

    Reply grant(Call call) {
        long token = tokensByKey.computeIfAbsent(call.key(), key -> lastToken.incrementAndGet());
        return new Reply(200, Wire.JSON.toJson(Map.of("namespace", "default", "lock", call.lock(), "token", token,
                "lease", token + "." + LEASE_SECRET, "expires_in_ms", TTL_MS)));
    }

    static Reply renew(Call call) {
        JsonObject body = JsonParser.parseString(call.body()).getAsJsonObject();
        Map<String, Long> renewal = Map.of("expires_in_ms", TTL_MS);
        if (!body.has("leases")) {
            return new Reply(200, Wire.JSON.toJson(renewal));
        }
        var results = body.getAsJsonArray("leases").asList().stream().map(lease -> renewal).toList();
        return new Reply(200, Wire.JSON.toJson(Map.of("results", results)));
    }

    private void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            Call call = read(exchange);
            calls.add(call);
            Reply reply = routes.get(call.route()).apply(call);
            if (reply == HANG) {
                closed.await();
            } else if (reply != DROP) {
                byte[] body = reply.body().getBytes(StandardCharsets.UTF_8);
                if (closesConnections) {
                    exchange.getResponseHeaders().set("Connection", "close");
                }
                exchange.sendResponseHeaders(reply.status(), body.length == 0 ? -1 : body.length);
                exchange.getResponseBody().write(body);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private static Call read(HttpExchange exchange) throws IOException {
        String query = String.valueOf(exchange.getRequestURI().getQuery());
        String route = query.endsWith("cancel=true")
                ? "cancel" : exchange.getRequestURI().getPath().replaceAll(".*/", "");
        String caller = exchange instanceof HttpsExchange secured
                ? secured.getSSLSession().getPeerPrincipal().getName()
                : exchange.getRequestHeaders().getFirst("Authorization");
        return new Call(route, query.replaceAll("^lock=|&.*", ""),
                exchange.getRequestHeaders().getFirst("Idempotency-Key"), caller,
                new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8));
    }

    @Override
    public void close() {
        closed.countDown();
        server.stop(0);
        handlers.shutdown();
    }
}
