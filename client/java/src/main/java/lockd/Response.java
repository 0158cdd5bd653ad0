package lockd;

/**
 * The outcome of one request to one node.
 *
 * @param sentAt is before the request and any copy of it, so a deadline can count from it
 * @param body null after a failure
 * @param failure null after a success
 */
record Response<T>(Node node, long sentAt, T body, Failure failure) {
    /** Returns whether a node has carried the request out or refused it. */
    boolean isServed() {
        return failure == null || !failure.isRetryable();
    }

    /** Returns whether the request must be retried, or the renewal of one of its leases. */
    boolean needsRetry() {
        return !isServed() || body instanceof Wire.Renewals renewals
                && renewals.results().stream().anyMatch(Wire.Renewal::needsRetry);
    }

    @Override
    public String toString() {
        return "a response of " + node;
    }
}
