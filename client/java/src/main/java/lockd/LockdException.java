package lockd;

import java.util.Objects;

/**
 * A call has failed. Unless this is a subclass, the failure does not mean that others hold the lock: usually no node
 * has responded, or a node has refused the caller. No message contains a secret.
 */
public class LockdException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    private final String code;

    /**
     * Makes the exception, as for an application's tests. The code comes first, and neither argument may be null.
     *
     * @param code what {@link #code} returns, such as {@code unavailable}
     * @param message what {@link #getMessage} returns
     */
    public LockdException(String code, String message) {
        super(Objects.requireNonNull(message, "message"));
        this.code = Objects.requireNonNull(code, "code");
    }

    /**
     * Returns the code of the REST API, such as {@code forbidden}. It is {@code unavailable} if no node has served the
     * call, and empty if the response was not from a node.
     */
    public String code() {
        return code;
    }
}
