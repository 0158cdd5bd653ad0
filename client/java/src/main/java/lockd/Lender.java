package lockd;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

/** A claim on one of a call's names, and the enclosing scope that has it. The call may borrow it while that is open. */
record Lender(Scope scope, Claim claim) {
    /** Returns the lenders of those names of a call that have one. Those of a reentrant call may be lost. */
    static List<Lender> of(Session session, Want want, Chain around) {
        while (true) {
            // A scope that ends during the search could lend only some of its names, or hide the one around it.
            List<Scope> open = Chain.openScopes(around);
            List<Lender> lenders = search(session, want);
            if (open.stream().allMatch(Scope::isOpen)) {
                return lenders;
            }
        }
    }

    private static List<Lender> search(Session session, Want want) {
        Terms terms = want.terms();
        List<Lender> lenders = new ArrayList<>();
        for (LockName name : want.names()) {
            askedFor(session, name, terms).or(() -> readerInThread(session, name, terms)).ifPresent(lenders::add);
        }
        return lenders;
    }

    /** Returns all whose loss fails a reentrant call, including those that do not lend to it. */
    static List<Lender> enclosing(Session session, Want want) {
        Terms terms = want.terms();
        List<Lender> enclosing = new ArrayList<>();
        for (LockName name : want.names()) {
            List<Lender> found = upToOpen(session, name, terms);
            enclosing.addAll(found);
            if (terms.inside != null && !terms.isDetached && found.stream().noneMatch(one -> one.scope.isOpen())) {
                enclosing.addAll(upToOpen(session, name, Chain.ofThread(), false));
            }
        }
        return enclosing;
    }

    /** Returns whether a call that has chosen it may still borrow from it. */
    boolean lendsTo(Terms terms) {
        return claim.canLend() && (!terms.isReentrant || scope.loss() == null);
    }

    /** Returns the innermost open scope of the current thread that is this one or has borrowed from it, or null. */
    Scope userInThread() {
        return Chain.findOpen(Chain.ofThread(), open -> {
            Claim own = open.claimOn(claim.name);
            return own != null && own.isWithin(claim);
        });
    }

    private static Optional<Lender> askedFor(Session session, LockName name, Terms terms) {
        if (terms.isReentrant) {
            return upToOpen(session, name, terms).stream().filter(lender -> lender.scope.isOpen()).findFirst();
        }
        return nearest(session, name, terms.inside == null ? Chain.ofThread() : terms.inside.chain);
    }

    /** A reader that names another lock is still inside its thread's own. Behind a writer, it would wait for itself. */
    private static Optional<Lender> readerInThread(Session session, LockName name, Terms terms) {
        if (terms.mode != Mode.SHARED || terms.inside == null || Chain.isOnlyInsideNamed(terms)) {
            return Optional.empty();
        }
        return nearest(session, name, Chain.ofThread()).filter(lender -> lender.claim.mode == Mode.SHARED);
    }

    private static Optional<Lender> nearest(Session session, LockName name, Chain chain) {
        Scope scope = Chain.findOpen(chain, open -> has(open, session, name) && open.claimOn(name).canLend());
        return scope == null ? Optional.empty() : Optional.of(on(scope, name));
    }

    /** If the thread has already borrowed from the claim that its call names, the call would wait for its own turn. */
    private static List<Lender> upToOpen(Session session, LockName name, Terms terms) {
        if (terms.inside == null) {
            return upToOpen(session, name, Chain.ofThread(), false);
        }
        List<Lender> named = upToOpen(session, name, terms.inside.chain, true);
        if (Chain.isOnlyInsideNamed(terms)) {
            return named;
        }
        for (int i = 0; i < named.size(); i++) {
            Scope user = named.get(i).userInThread();
            if (user != null) {
                named.subList(i, named.size()).clear();
                named.add(on(user, name));
            }
        }
        return named;
    }

    /**
     * Returns the scopes with a name, from the innermost up to the first open one. A closed one counts only if it is
     * named, or around a named one, by the call or by a lock that encloses it. Otherwise the call is a retry after it.
     */
    private static List<Lender> upToOpen(Session session, LockName name, Chain chain, boolean isChainNamed) {
        List<Lender> found = new ArrayList<>(1);
        boolean isNamed = isChainNamed;
        for (Chain link = chain; link != null; link = link.next()) {
            Scope scope = link.scope;
            boolean isOpen = scope.isOpen();
            isNamed |= link.isNamed;
            if (has(scope, session, name) && (isOpen || isNamed)) {
                found.add(on(scope, name));
                if (isOpen) {
                    break;
                }
            }
            isNamed |= scope.namesOuterLock;
        }
        return found;
    }

    private static Lender on(Scope scope, LockName name) {
        return new Lender(scope, scope.claimOn(name));
    }

    private static boolean has(Scope scope, Session session, LockName name) {
        Claim claim = scope.claimOn(name);
        return scope.session == session && claim != null && claim.mode != Mode.PERMIT;
    }
}
