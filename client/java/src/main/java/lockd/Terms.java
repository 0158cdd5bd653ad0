package lockd;

import java.util.List;
import java.util.Map;

/** The values of {@link Options}. A zero or null was not given. */
final class Terms implements Cloneable {
    Mode mode = Mode.EXCLUSIVE;
    Integer limit;
    Integer permits;
    boolean hasSlots;
    List<String> pool;
    boolean supersedes;
    Long rank;

    long waitMs = Clock.NEVER;
    long maxOutageMs;
    long ttlMs;
    long holdMs;
    String owner;
    Map<String, String> metadata = Map.of();

    boolean isReentrant;
    boolean isDetached;

    /** How much earlier than usual the locks count as lost. Only a leader has one. */
    long stopMarginMs;

    boolean isJob;
    boolean isRetryable;

    @Override
    public Terms clone() {
        try {
            return (Terms) super.clone();
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }
}
