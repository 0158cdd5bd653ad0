import java.util.List;
import lockd.HeldLock;
import lockd.LockdClient;
import lockd.Options;

/** A program for the Java client of v0.8.0. Its argument is the URL of a node. */
public final class Program {
    private Program() {
    }

    /** Runs the program, which fails with an exception. */
    public static void main(String[] args) throws InterruptedException {
        try (LockdClient ann = LockdClient.builder().addresses(args[0]).owner("ann").build();
                LockdClient bob = LockdClient.builder().addresses(args[0]).owner("bob").build()) {
            long firstToken;
            try (HeldLock both = ann.lockAll(List.of("java/a", "other/b"), Options.defaults())) {
                firstToken = both.tokens().get(0);
                require(bob.state("java/a").holders().get(0).token() == firstToken, "the state has another token");
                require(bob.tryLock("java/a").isEmpty(), "java/a has two holders");
            }
            try (HeldLock later = bob.lock("java/a", Options.defaults().supersede())) {
                require(later.token() > firstToken, "the token has not grown");
            }
            Options shared = Options.defaults().shared();
            try (HeldLock one = ann.lock("java/a", shared); HeldLock two = bob.lock("java/a", shared)) {
                require(one.isHeld() && two.isHeld(), "a reader has lost java/a");
                require(ann.state("java/a").holders().size() == 2, "the state lacks a reader");
            }
            Options pool = Options.defaults().pool(List.of("x", "y"));
            try (HeldLock one = ann.lock("java/gpu", pool); HeldLock two = bob.lock("java/gpu", pool)) {
                require(!one.resources().equals(two.resources()), "a resource has two holders");
            }
        }
    }

    private static void require(boolean condition, String failure) {
        if (!condition) {
            throw new AssertionError(failure);
        }
    }
}
