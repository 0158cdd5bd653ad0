package lockd;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.function.Predicate;

/**
 * The scopes around a call, from the innermost outwards and across clients. Chains share their outer parts, and null is
 * the empty one. Each thread has a chain, and so has each lock, for the calls that name it with {@link Options#inside}.
 */
final class Chain {
    private static final ThreadLocal<Chain> OF_THREAD = new ThreadLocal<>();
    private static final int MAX_HELD_LEASES = 16;

    final Scope scope;

    /** A scope that a call has named encloses that call's thread only through a lock further inside. */
    final boolean isNamed;

    private volatile Chain next;

    Chain(Scope scope, Chain next) {
        this(scope, next, false);
    }

    private Chain(Scope scope, Chain next, boolean isNamed) {
        this.scope = scope;
        this.next = next;
        this.isNamed = isNamed;
    }

    /** Returns the chain of the current thread, from its innermost open lock. */
    static Chain ofThread() {
        return fromOwnLock(OF_THREAD.get());
    }

    /** Returns the chain of the current thread, preceded by the further scopes that a call names. */
    static Chain around(Terms terms) {
        Chain around = ofThread();
        if (terms.inside == null) {
            return around;
        }
        Set<Scope> known = new HashSet<>(scopes(around));
        List<Scope> named = scopes(terms.inside.chain);
        for (int i = named.size() - 1; i >= 0; i--) {
            if (!known.contains(named.get(i))) {
                around = new Chain(named.get(i), around, true);
            }
        }
        return around;
    }

    /**
     * Returns whether a call is inside the lock that it names, but perhaps not inside those of its thread. A coroutine
     * shares its thread with others. So does a task in a ForkJoinPool: while it joins, its thread runs other tasks.
     */
    static boolean isOnlyInsideNamed(Terms terms) {
        return terms.inside != null && (terms.isDetached || Thread.currentThread() instanceof ForkJoinWorkerThread);
    }

    /** Makes a chain that of the current thread. */
    static void enter(Chain chain) {
        Chain open = fromOwnLock(chain);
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

    static List<Scope> openScopes(Chain from) {
        return scopes(from).stream().filter(Scope::isOpen).toList();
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

    /** It also unlinks obsolete scopes, or locks that are taken hand over hand would form an endless chain. */
    Chain next() {
        Chain link = next;
        while (link != null && link.scope.isObsolete()) {
            link = link.next;
            next = link;
        }
        return link;
    }

    private static Chain fromOwnLock(Chain from) {
        Chain link = from;
        while (link != null && (link.isNamed || !link.scope.isOpen())) {
            link = link.next;
        }
        return link;
    }

    private static List<Scope> scopes(Chain from) {
        List<Scope> scopes = new ArrayList<>();
        for (Chain link = from; link != null; link = link.next()) {
            scopes.add(link.scope);
        }
        return scopes;
    }
}
