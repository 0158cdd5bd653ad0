package lockd;

import java.util.ArrayList;
import java.util.List;

/** The claim from which a call borrows one name, and the scope that has it. */
record Lender(Scope scope, Claim claim) {
    /**
     * Returns the lenders of those names of a call that have one. For a reentrant call they include lost ones, because
     * it must fail: with a new grant, work that began under the lost one would pass the fence.
     */
    static List<Lender> of(Session session, Want want) {
        List<Lender> lenders = new ArrayList<>();
        for (LockName name : want.names()) {
            Scope scope = find(session, name, want.terms());
            if (scope != null) {
                lenders.add(new Lender(scope, scope.claimOn(name)));
            }
        }
        return lenders;
    }

    /** Returns whether a call that has chosen it may still borrow from it. */
    boolean lendsTo(Terms terms) {
        return claim.canLend() && (!terms.isReentrant || scope.loss() == null);
    }

    private static Scope find(Session session, LockName name, Terms terms) {
        Chain chain = terms.inside == null ? Chain.ofThread() : terms.inside.chain;
        if (!terms.isReentrant) {
            return Chain.findOpen(chain, scope -> has(scope, session, name) && scope.claimOn(name).canLend());
        }
        if (terms.inside == null) {
            return Chain.findOpen(chain, scope -> has(scope, session, name));
        }
        for (Chain link = chain; link != null; link = link.next()) {
            Scope scope = link.scope;
            if (!has(scope, session, name)) {
                continue;
            }
            Scope borrower = borrowerInThread(scope.claimOn(name));
            if (borrower != null) {
                return borrower;
            }
            if (scope.isOpen() || scope.loss() != null) {
                return scope;
            }
        }
        return null;
    }

    /** If the thread has already borrowed from the claim that its call names, the call would wait for its own turn. */
    private static Scope borrowerInThread(Claim named) {
        return Chain.findOpen(Chain.ofThread(), scope -> {
            Claim claim = scope.claimOn(named.name);
            return claim != null && claim.isWithin(named);
        });
    }

    private static boolean has(Scope scope, Session session, LockName name) {
        Claim claim = scope.claimOn(name);
        return scope.session == session && claim != null && claim.mode != Mode.PERMIT;
    }
}
