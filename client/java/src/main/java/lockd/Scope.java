package lockd;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;

/** The time for which a lock encloses other calls. Scopes form a chain from the innermost outwards, across clients. */
final class Scope {
    private static final ThreadLocal<Scope> INNERMOST = new ThreadLocal<>();
    private static final int MAX_HELD_LEASES = 16;

    final Session session;
    final List<Claim> claims;

    private volatile Scope enclosing;
    private volatile boolean isOpen = true;
    /** Made at the first warning. */
    private Set<LockName> warnedNames;

    Scope(Session session, List<Claim> claims, Scope enclosing) {
        this.session = session;
        this.claims = claims;
        this.enclosing = enclosing;
    }

    /** Returns the innermost open scope around a call, or null. */
    static Scope around(Terms terms) {
        return firstOpen(terms.inside == null ? INNERMOST.get() : terms.inside.scope);
    }

    /** It also unlinks ended scopes, or locks that are taken hand over hand would form an endless chain. */
    private static Scope firstOpen(Scope from) {
        Scope open = skipEnded(from);
        if (open != null) {
            open.enclosing = skipEnded(open.enclosing);
        }
        return open;
    }

    private static Scope skipEnded(Scope from) {
        Scope scope = from;
        while (scope != null && !scope.isOpen) {
            scope = scope.enclosing;
        }
        return scope;
    }

    /** Makes a scope the innermost of this thread, and returns the previous one. Either may be null. */
    static Scope enter(Scope scope) {
        Scope previous = INNERMOST.get();
        Scope open = skipEnded(scope);
        if (open == null) {
            INNERMOST.remove(); // a pool's thread must not keep the client's classes
        } else {
            INNERMOST.set(open);
        }
        return previous;
    }

    void end() {
        isOpen = false;
        if (INNERMOST.get() == this) {
            enter(this);
        }
    }

    /** Returns the innermost scope from one outwards that meets a condition, or null. */
    static Scope find(Scope from, Predicate<Scope> condition) {
        Scope scope = firstOpen(from);
        while (scope != null && !condition.test(scope)) {
            scope = firstOpen(scope.enclosing);
        }
        return scope;
    }

    /** Returns the claim on a name, or null. */
    Claim claimOn(LockName name) {
        for (Claim claim : claims) {
            if (claim.name.equals(name)) {
                return claim;
            }
        }
        return null;
    }

    /** Returns the value of the header Lockd-Holding, by which the cluster finds deadlocks. */
    static String heldLeases(Scope from) {
        List<String> ids = new ArrayList<>();
        find(from, scope -> {
            scope.claims.stream().map(claim -> claim.grant.leaseId()).filter(id -> !ids.contains(id)).forEach(ids::add);
            return ids.size() >= MAX_HELD_LEASES;
        });
        return String.join(",", ids.subList(0, Math.min(ids.size(), MAX_HELD_LEASES)));
    }

    /** Returns whether this is the first warning that a call may wait for this scope's claim on a name. */
    synchronized boolean isFirstWarning(LockName name) {
        if (warnedNames == null) {
            warnedNames = new HashSet<>();
        }
        return warnedNames.add(name);
    }
}
