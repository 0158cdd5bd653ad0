package lockd;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;

/**
 * The idle connections to one node, which calls and renewals share.
 *
 * <p>While the client holds locks, calls leave one connection to the renewals, because a new one may be hard to get:
 * the node's proxy may be full, or the process may have no free descriptor.
 *
 * <p>After a power loss behind a balancer, all idle connections are dead, and each would cost a request its timeout. So
 * silence on one puts all in doubt that have been idle since before that request. They are skipped, but not closed: the
 * node may only be slow, and a renewal falls back on them. Silence on a new connection says nothing about the others.
 * While the cluster's {@link Pace} is slow, the silence of a call counts only once it has timed out.
 *
 * <p>Behind a TCP balancer, only a new connection reaches another gateway. So after a few errors that come from no
 * node, a request tries a new one. The old one stays until that has responded, because the balancer may be full.
 */
final class Pool {
    /** Just below the delay of a request's second copy, which thus gets a new connection. */
    static final long MAX_SILENCE_MS = 800;
    /** Less than the limits of nodes and of common proxies. */
    static final long MAX_IDLE_MS = 45_000;

    private static final int MAX_GATEWAY_ERRORS = 3;

    /** The best comes last. */
    private final List<Idle> idle = new ArrayList<>();
    /** They are apart because the silence of a wait is normal, and must not cost renewals a handshake. */
    private final Doubt ofCalls = new Doubt();
    private final Doubt ofRenewals = new Doubt();
    /** Since the last new connection. Successes on other connections do not count against them. */
    private int gatewayErrors;
    private boolean isClosed;

    /** A connection, with the time of its last response, and that by which it is sorted. */
    record Idle(Connection connection, long since, long rank) {
    }

    private static final class Doubt {
        /** When the first request was sent on an old connection since such a one has last responded. */
        private long silentSince = Clock.NEVER;
        /** Connections that have been idle since this time may be dead. */
        private long limit = -Clock.NEVER;
    }

    /** Puts connections in doubt if a request from this time or earlier is still without a response. */
    synchronized void doubtIfSilentSince(boolean isRenewal, long time) {
        Doubt doubt = isRenewal ? ofRenewals : ofCalls;
        if (doubt.silentSince <= time) {
            doubt.limit = doubt.silentSince;
            doubt.silentSince = Clock.NEVER;
        }
    }

    /** Returns the best connection that fits and is not in doubt, or null. A holder keeps one for its renewals. */
    synchronized Idle take(Request<?> request, boolean isHolder, Predicate<Connection> fits, long now) {
        boolean isForRenewal = request.isRenewal();
        Doubt doubt = isForRenewal ? ofRenewals : ofCalls;
        long limit = isForRenewal ? doubt.limit : Math.max(doubt.limit, now - MAX_IDLE_MS);
        int reserved = isHolder && !isForRenewal ? 1 : 0;
        for (int i = idle.size() - 1 - reserved; i >= 0; i--) {
            if (idle.get(i).since > limit && fits.test(idle.get(i).connection)) {
                boolean needsNew = idle.get(i).connection.hasGatewayError && gatewayErrors >= MAX_GATEWAY_ERRORS;
                return needsNew ? null : idle.remove(i);
            }
        }
        return null;
    }

    /** Returns the best connection, even if it is in doubt, or null. */
    synchronized Idle takeAny() {
        return idle.isEmpty() ? null : idle.remove(idle.size() - 1);
    }

    /** Records a request on a connection from {@link #take}. */
    synchronized void noteRequest(boolean isRenewal, long now) {
        Doubt doubt = isRenewal ? ofRenewals : ofCalls;
        doubt.silentSince = Math.min(doubt.silentSince, now);
    }

    /** Records a response on a connection that had been idle since a time. A younger one cannot speak for the rest. */
    synchronized void noteResponse(boolean isRenewal, long idleSince) {
        Doubt doubt = isRenewal ? ofRenewals : ofCalls;
        if (idleSince <= doubt.silentSince) {
            doubt.silentSince = Clock.NEVER;
        }
    }

    synchronized void noteGatewayError() {
        gatewayErrors++;
    }

    synchronized void noteNewConnection() {
        gatewayErrors = 0;
    }

    /** Closes the connection that has brought the latest error of a gateway, if there is one. */
    synchronized void closeReplaced() {
        for (int i = 0; i < idle.size(); i++) {
            if (idle.get(i).connection.hasGatewayError) {
                idle.remove(i).connection.close();
                return;
            }
        }
    }

    synchronized void put(Idle entry) {
        if (isClosed) {
            entry.connection.close();
            return;
        }
        int index = idle.size();
        while (index > 0 && idle.get(index - 1).rank > entry.rank) {
            index--;
        }
        idle.add(index, entry);
    }

    synchronized void closeOld(boolean isHolder, long now) {
        for (int i = idle.size() - (isHolder ? 2 : 1); i >= 0; i--) {
            if (now - idle.get(i).since >= MAX_IDLE_MS) {
                idle.remove(i).connection.close();
            }
        }
    }

    synchronized void close() {
        isClosed = true;
        idle.forEach(entry -> entry.connection.close());
        idle.clear();
    }
}
