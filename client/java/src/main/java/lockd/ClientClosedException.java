package lockd;

/** The client was closed before or during the call. */
public final class ClientClosedException extends LockdException {
    private static final long serialVersionUID = 1L;

    /** Makes the exception, as for an application's tests. Its code is {@code client_closed}. */
    public ClientClosedException() {
        super("client_closed", "the lockd client is closed");
    }
}
