package lockd;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/** The copies of one request: which are open, what has failed where, and which node gets the next. */
final class Attempts<T> {
    /** How much longer than its wait a request to a prompt cluster may take. */
    static final long TIMEOUT_MS = 3000;
    /**
     * How long a node may be silent before another one gets the request too. Sooner would rarely help: if the silent
     * node is the leader, the others need about this long to elect a new one.
     */
    static final long HEDGE_DELAY_MS = 1000;
    /** Well below the two minutes for which a cluster remembers the outcome of an Idempotency-Key. */
    static final long MAX_UNCONFIRMED_MS = 90_000;

    /** The first pause is short, because a waiter without a connection keeps its place in the queue only briefly. */
    private static final long MIN_PAUSE_MS = 50;
    private static final long MAX_PAUSE_MS = 2000;
    /** For how long a node that has failed comes last. */
    private static final long AVOID_MS = 10_000;
    /** Behind a balancer, the next connection to an address may reach the right cluster. */
    private static final int MAX_FOREIGN_IN_ROW = 5;

    private final Transport transport;
    /** The oldest first. An attempt stays until its user has called noteEnd. */
    private final List<Attempt<T>> open = new ArrayList<>(2);
    /** The latest of each node. The last one alone can mislead: a dead node would hide another's wrong certificate. */
    private final Map<Node, Noted> failures = new LinkedHashMap<>();
    private int failuresInRow;
    private int foreignInRow;

    record Attempt<T>(Node node, long sentAt, CompletableFuture<Response<T>> exchange) {
    }

    private record Noted(Failure failure, long at) {
    }

    Attempts(Transport transport) {
        this.transport = transport;
    }

    /** Returns the pause after some failures in a row. It stays short until each node has had its turn. */
    static long pauseAfter(int failures, int nodes, long retryAfterMs) {
        long backoff = MIN_PAUSE_MS << Math.min(failures / nodes, 10);
        long pause = Math.min(Math.max(backoff, retryAfterMs), MAX_PAUSE_MS);
        return ThreadLocalRandom.current().nextLong(pause / 2, pause + 1); // keeps clients apart that failed together
    }

    /** Returns {@link #HEDGE_DELAY_MS} at the cluster's pace. Waits and renewals keep their timing. */
    long hedgeDelayMs(Request<T> request) {
        return request.isPaced() ? transport.pace.stretch(HEDGE_DELAY_MS, transport.clock.now()) : HEDGE_DELAY_MS;
    }

    /** Returns {@link #TIMEOUT_MS} at the cluster's pace. Renewals keep their timing. */
    long timeoutMs(Request<T> request) {
        return request.isRenewal() ? TIMEOUT_MS : transport.pace.stretch(TIMEOUT_MS, transport.clock.now());
    }

    /** Sends a copy. Unless it is cancelled, onEnd gets it once it has completed, and must not block. */
    Attempt<T> send(Request<T> request, Consumer<Attempt<T>> onEnd) {
        Node node = chooseNode(request.namespace());
        long sentAt = transport.clock.now();
        var attempt = new Attempt<>(node, sentAt, transport.send(node, request, request.waitMs() + timeoutMs(request)));
        synchronized (this) {
            open.add(attempt);
        }
        attempt.exchange().thenRun(() -> onEnd.accept(attempt));
        return attempt;
    }

    /** Prefers a node that has not failed, and then one without an open copy, because that may hang. */
    private synchronized Node chooseNode(String namespace) {
        List<Node> order = transport.nodes.inOrderFor(namespace == null ? "" : namespace);
        if (open.isEmpty() && failures.isEmpty()) {
            return order.get(0);
        }
        long avoidedSince = transport.clock.now() - AVOID_MS;
        Comparator<Node> byFailure = Comparator.comparingLong(
                node -> failures.containsKey(node) ? Math.max(failures.get(node).at(), avoidedSince) : avoidedSince);
        Comparator<Node> byNewestCopy = Comparator.comparingLong(node -> open.stream()
                .filter(attempt -> attempt.node() == node).mapToLong(Attempt::sentAt).max().orElse(-Clock.NEVER));
        return order.stream().min(byFailure.thenComparing(byNewestCopy)).orElseThrow();
    }

    /** Records the end of an attempt, and returns its response. */
    synchronized Response<T> noteEnd(Attempt<T> attempt) {
        Response<T> response = attempt.exchange().join();
        open.remove(attempt);
        long now = transport.clock.now();
        if (response.isServed()) {
            failures.remove(response.node());
            failuresInRow = 0;
            foreignInRow = 0;
            return response;
        }
        // It is no reason for a longer pause if a proxy ends each request after a while.
        failuresInRow = now - response.sentAt() > TIMEOUT_MS ? 1 : failuresInRow + 1;
        foreignInRow = response.failure().kind() == Failure.Kind.FOREIGN ? foreignInRow + 1 : 0;
        failures.put(response.node(), new Noted(response.failure(), now));
        return response;
    }

    /** Lets the next calls skip the nodes that have sat on a request which another node has served. */
    synchronized void avoidSlowerThan(Response<T> served) {
        open.stream().filter(attempt -> attempt.sentAt() < served.sentAt() && attempt.node() != served.node())
                .forEach(attempt -> transport.nodes.noteFailure(attempt.node()));
    }

    synchronized List<Attempt<T>> open() {
        return List.copyOf(open);
    }

    synchronized long pauseMs(Failure last) {
        return pauseAfter(failuresInRow, transport.nodes.all().size(), last.retryAfterMs());
    }

    /** Closes the connections of the open attempts. They may still have an effect. */
    void cancel() {
        open().forEach(attempt -> attempt.exchange().cancel(true));
    }

    /** Returns whether every address keeps leading to another cluster, so that retries are useless. */
    synchronized boolean areAllForeign() {
        return foreignInRow >= Math.max(MAX_FOREIGN_IN_ROW, transport.nodes.all().size() + 1);
    }

    /** Returns "", or what is known of each node as text that continues a message. */
    synchronized String explain() {
        Map<Node, String> details = new LinkedHashMap<>();
        failures.forEach((node, noted) -> details.put(node, noted.failure().detail()));
        open.forEach(attempt -> details.putIfAbsent(attempt.node(), "no response yet"));
        return details.isEmpty() ? "" : details.entrySet().stream()
                .map(entry -> entry.getKey() + ": " + entry.getValue())
                .collect(Collectors.joining("; ", ": ", ""));
    }

    LockdException notServed(String action) {
        return new LockdException("unavailable", action + ": no node has served the request" + explain());
    }
}
