package lockd;

/** A newer request has taken the place of this one. Never retry, because that would cancel the newer request. */
public final class SupersededException extends LockdException {
    private static final long serialVersionUID = 1L;

    /** Makes the exception, as for an application's tests. */
    public SupersededException(String message) {
        super("superseded", message);
    }
}
