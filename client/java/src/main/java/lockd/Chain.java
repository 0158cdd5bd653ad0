package lockd;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;

/**
 * The scopes around a call, from the innermost outwards and across clients. Chains share their outer parts, and null is
 * the empty one. Each thread has a chain, and so has each lock, for its task.
 */
final class Chain {
    private static final ThreadLocal<Chain> OF_THREAD = new ThreadLocal<>();
    private static final int MAX_HELD_LEASES = 16;

    final Scope scope;

    private volatile Chain next;

    Chain(Scope scope, Chain next) {
        this.scope = scope;
        this.next = next;
    }

    /** Returns the chain of the current thread, from its innermost open lock. */
    static Chain ofThread() {
        return skipClosed(OF_THREAD.get());
    }

    /** Makes a chain that of the current thread. */
    static void enter(Chain chain) {
        Chain open = skipClosed(chain);
        if (open == null) {
            OF_THREAD.remove(); // a pool's thread must not keep the client's classes
        } else {
            OF_THREAD.set(open);
        }
    }

    /** Lets the current thread forget the locks that have been closed. */
    static void leaveClosed() {
        enter(OF_THREAD.get());
    }

    /** Returns the innermost open scope that meets a condition, or null. */
    static Scope findOpen(Chain from, Predicate<Scope> condition) {
        for (Chain link = from; link != null; link = link.next()) {
            if (link.scope.isOpen() && condition.test(link.scope)) {
                return link.scope;
            }
        }
        return null;
    }

    /** Returns the scopes that are open now, the innermost first. */
    static List<Scope> openScopes(Chain from) {
        List<Scope> scopes = new ArrayList<>();
        for (Chain link = skipClosed(from); link != null; link = link.next()) {
            scopes.add(link.scope);
        }
        return scopes;
    }

    /** Returns the value of the header Lockd-Holding, by which the cluster finds deadlocks. */
    static String heldLeases(Chain from) {
        List<String> ids = new ArrayList<>();
        findOpen(from, scope -> {
            scope.claims.stream().map(claim -> claim.grant.leaseId()).filter(id -> !ids.contains(id)).forEach(ids::add);
            return ids.size() >= MAX_HELD_LEASES;
        });
        return String.join(",", ids.subList(0, Math.min(ids.size(), MAX_HELD_LEASES)));
    }

    /** It also unlinks closed scopes, or locks that are taken hand over hand would form an endless chain. */
    Chain next() {
        Chain link = next;
        while (link != null && !link.scope.isOpen()) {
            link = link.next;
            next = link;
        }
        return link;
    }

    private static Chain skipClosed(Chain from) {
        Chain link = from;
        while (link != null && !link.scope.isOpen()) {
            link = link.next;
        }
        return link;
    }
}
