package lockd;

import java.io.IOException;
import java.net.ConnectException;
import java.util.List;
import java.util.function.Predicate;

/**
 * One request on one connection, in the thread of a {@link Lane}. It is never sent again after a failure, because its
 * caller must know that it may have had an effect.
 *
 * <p>A renewal uses any connection that works. If its new one fails or stays silent, a copy goes out on whichever is
 * idle, and the first response counts. After its timeout it stays open for a while: a late response still renews the
 * locks, and its connection may be the only one that the client can get.
 */
final class Flight {
    private static final long CONNECT_TIMEOUT_MS = 10_000;
    /** For how long DNS, or the new connection of a renewal, is awaited alone. The shortest TTL leaves more time. */
    private static final long PATIENCE_MS = 200;
    /** At each node, for old connections and again for new ones, so that silent new ones displace none that works. */
    private static final int MAX_OVERDUE = 2;
    private static final long MAX_OVERDUE_MS = 30_000;

    private final Lane lane;
    private final Exchange<?> exchange;
    private final Node node;
    private final Clock clock;
    private final boolean isRenewal;
    private final Runnable onReady = this::advance;

    private Connection connection;
    /** What the connection was taken from, or null if it is new. */
    private Pool.Idle reused;
    private long reusedAt;
    private boolean isSent;
    private boolean isCopied;
    private boolean isOverdue;
    private boolean hasAvoidedAddress;
    /** Whether it has no connection any more. It stays in the lane until its exchange has a result. */
    private boolean isOver;

    Flight(Lane lane, Exchange<?> exchange) {
        this.lane = lane;
        this.exchange = exchange;
        node = exchange.node;
        clock = lane.transport.clock;
        isRenewal = exchange.isRenewal();
    }

    void start() {
        if (!exchange.result.isDone()) {
            lane.flights.add(this);
            advance();
        }
    }

    /** Does what is due at a tick, or after a cancellation or a lookup. */
    void review(long now) {
        long dueAt = exchange.sentAt + Pool.MAX_SILENCE_MS + (isSent ? exchange.request.waitMs() : 0);
        if (now >= dueAt) {
            avoidAddress();
        }
        if (now >= exchange.timeoutAt) {
            if (reused != null && !isRenewal && !exchange.result.isDone()) {
                node.pool.doubtIfSilentSince(false, reusedAt);
            }
            exchange.timeOut();
        }
        if (exchange.result.isDone() && !staysOpen(now)) {
            drop();
            return;
        }
        if (isOver || exchange.result.isDone()) {
            return;
        }
        if (connection == null) {
            advance();
        }
        if (now - exchange.sentAt >= PATIENCE_MS && !isOver) {
            copyToIdleConnection();
        }
        if (now - exchange.sentAt >= CONNECT_TIMEOUT_MS && !isSent && !isOver) {
            fail(new ConnectException("cannot connect in time"));
        }
    }

    void fail(Throwable error) {
        avoidAddress();
        disconnect();
        if (!exchange.result.isDone() && !lane.loop.isClosed()) {
            copyToIdleConnection();
        }
        exchange.failWith(error);
        lane.flights.remove(this);
    }

    /** Sends the next new connection to another IP address of the name, if it has one. */
    private void avoidAddress() {
        if (connection != null && !hasAvoidedAddress) {
            hasAvoidedAddress = true;
            node.avoid(connection.route.ips().get(0));
        }
    }

    private void advance() {
        try {
            if (isOver || connection == null && (awaitsLookup() || !reuse() && !dial())) {
                return;
            }
            if (!connection.establish(lane.buffer) || !transfer()) {
                connection.watch(lane.loop.selector(), onReady);
            }
        } catch (IOException | RuntimeException | Error e) {
            fail(e);
        }
    }

    /** Returns whether the flight is over. A connection that comes too late for its request serves the next one. */
    private boolean transfer() throws IOException {
        if (!isSent && (reused != null || !exchange.result.isDone())) {
            connection.begin(exchange.http);
            isSent = true;
        }
        HttpResponse response = isSent ? connection.transfer(lane.buffer) : null;
        if (isSent && response == null) {
            return false;
        }
        if (response == null) {
            giveBack(false);
        } else {
            deliver(exchange, response);
        }
        lane.flights.remove(this);
        return true;
    }

    private <T> void deliver(Exchange<T> receiver, HttpResponse http) {
        Response<T> response = receiver.interpret(http);
        if (reused == null && connection.isReusable()) {
            node.pool.closeReplaced();
        }
        connection.hasGatewayError = http.isGatewayStatus() && response.failure().problem() == null;
        if (connection.hasGatewayError) {
            node.pool.noteGatewayError();
        }
        if (response.needsRetry()) {
            avoidAddress();
        }
        connection.grantedAt = receiver.request.isAcquire() && response.failure() == null ? clock.now() : -Clock.NEVER;
        giveBack(response.needsRetry()); // first, because the response may cause the next request
        receiver.complete(response);
    }

    /** After a change of DNS, an idle connection may lead to another cluster, which would grant the same lock again. */
    private boolean awaitsLookup() {
        long now = clock.now();
        if (node.router.recent(now) != null || isRenewal) { // a renewal only begins the lookup, for later requests
            return false;
        }
        node.router.notifyLater(lane.onLookup);
        return node.router.recent(now) == null && now - node.router.wantedAt() < PATIENCE_MS;
    }

    private boolean reuse() {
        long now = clock.now();
        if (isRenewal || !lane.transport.pace.isSlow(now)) {
            node.pool.doubtIfSilentSince(isRenewal, now - Pool.MAX_SILENCE_MS);
        }
        long grantSeenAt = lane.transport.grantSeenAt; // first, or a new holder could slip between the two
        boolean isHolder = lane.transport.isHolder();
        Predicate<Connection> mayTake = idle -> fits(idle) && (isHolder || !isKeptForNewHolder(idle, grantSeenAt, now));
        for (Pool.Idle idle; (idle = node.pool.take(exchange.request, isHolder, mayTake, now)) != null; ) {
            if (adopt(idle)) {
                reusedAt = now;
                node.pool.noteRequest(isRenewal, now);
                return true;
            }
        }
        return false;
    }

    /**
     * The client becomes a holder only when the caller's thread has seen its grant. Until then, a wait could occupy the
     * connection that the renewals will need, and a copy of the acquire would close it when it is cancelled.
     */
    private boolean isKeptForNewHolder(Connection idle, long grantSeenAt, long now) {
        boolean mayCostConnection = exchange.request.isAcquire() || exchange.request.waitMs() > 0;
        return mayCostConnection && idle.grantedAt > grantSeenAt && now < idle.grantedAt + Attempts.TIMEOUT_MS;
    }

    /** A connection keeps the certificates and the route with which it was opened. */
    private boolean fits(Connection idle) {
        return idle.tls == exchange.tls && node.router.lastKnown().includes(idle.route)
                && (isRenewal || !idle.route.isGuess());
    }

    /** Returns false if the peer has closed the connection. No request is lost then. */
    private boolean adopt(Pool.Idle idle) {
        connection = idle.connection();
        if (!connection.isQuiet(lane.buffer)) {
            connection.close();
            connection = null;
            return false;
        }
        reused = idle;
        exchange.proxy = connection.route.proxy();
        return true;
    }

    /** Returns false while there is no route. */
    private boolean dial() throws IOException {
        Route route = findRoute();
        if (route == null) {
            return false;
        }
        exchange.proxy = route.proxy();
        node.pool.noteNewConnection();
        try {
            connection = new Connection(node.address, node.chooseIp(route), exchange.tls);
        } catch (IOException e) { // overdue requests may be on dead connections, and the retry needs their descriptors
            List.copyOf(lane.flights).stream().filter(flight -> flight.isOverdue).forEach(Flight::drop);
            throw e;
        }
        return true;
    }

    /** An outage of DNS must not cost every holder its lock, so a renewal then takes the last known route. */
    private Route findRoute() throws IOException {
        long now = clock.now();
        node.router.notifyLater(lane.onLookup);
        Router.Lookup lookup = node.router.recent(now);
        if (lookup != null && lookup.route() != null) {
            return lookup.route();
        }
        Route known = node.router.lastKnown();
        if (isRenewal && known != null && (lookup != null || now - exchange.sentAt >= PATIENCE_MS)) {
            return known.asGuess();
        }
        if (lookup != null) {
            exchange.proxy = lookup.proxy();
            throw new IOException(lookup.error());
        }
        return null;
    }

    private void copyToIdleConnection() {
        if (!isRenewal || reused != null || isCopied) {
            return;
        }
        Flight copy = new Flight(lane, exchange);
        for (Pool.Idle idle; !isCopied && (idle = node.pool.takeAny()) != null; ) {
            isCopied = copy.adopt(idle);
        }
        if (isCopied) {
            lane.flights.add(copy);
            copy.advance();
        }
    }

    /** Returns whether a request that has its result, or was cancelled, keeps its connection. */
    private boolean staysOpen(long now) {
        if (!isRenewal || connection == null || !lane.transport.isHolder()) {
            return false;
        }
        if (now < exchange.timeoutAt) {
            return true;
        }
        isOverdue = isOverdue || lane.flights.stream().filter(this::competesWith).count() < MAX_OVERDUE;
        return isOverdue && now < exchange.timeoutAt + MAX_OVERDUE_MS;
    }

    private boolean competesWith(Flight other) {
        return other.isOverdue && other.node == node && (other.reused == null) == (reused == null);
    }

    /**
     * A renewal's connection is ranked by its request, so that a slow one does not hide one that has overtaken it.
     * Behind a balancer, each connection may lead to another node, so the one that has failed last comes last.
     */
    private void giveBack(boolean hasFailed) {
        if (reused != null) {
            node.pool.noteResponse(isRenewal, reused.since());
        }
        if (connection.isReusable()) {
            long now = clock.now();
            connection.unwatch(lane.loop.selector());
            long rank = isRenewal ? exchange.sentAt : now;
            node.pool.put(new Pool.Idle(connection, now, hasFailed ? -Clock.NEVER - now : rank));
            connection = null;
        }
        disconnect();
    }

    private void drop() {
        disconnect();
        lane.flights.remove(this);
    }

    private void disconnect() {
        isOver = true;
        if (connection != null) {
            Connection closing = connection;
            connection = null;
            closing.close();
        }
    }
}
