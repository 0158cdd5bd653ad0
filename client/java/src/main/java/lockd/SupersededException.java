package lockd;

/** A newer request has taken the place of this one. Never retry, because that would cancel the newer request. */
public final class SupersededException extends LockdException {
    private static final long serialVersionUID = 1L;

    /** Makes the exception, as for an application's tests. Its code is {@code superseded}. */
    public SupersededException(String message) {
        super("superseded", message);
    }
}
