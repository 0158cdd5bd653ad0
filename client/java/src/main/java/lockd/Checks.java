package lockd;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;

/** Checks of arguments, with the limits of the nodes. An error shows no text, which may be a misplaced secret. */
final class Checks {
    static final int MAX_METADATA_BYTES = 4096;

    private static final int MAX_OWNER_BYTES = 256;
    private static final Duration DAY = Duration.ofDays(1);
    /** Keeps sums of times far from an overflow. */
    private static final Duration ENDLESS = Duration.ofDays(36_500);

    private Checks() {
    }

    static void require(boolean condition, String problem) {
        if (!condition) {
            throw new IllegalArgumentException(problem);
        }
    }

    /** Returns a duration in milliseconds, rounded up. */
    static long millis(String what, Duration duration) {
        require(!duration.isNegative(), what + " must not be negative");
        return (duration.compareTo(ENDLESS) > 0 ? ENDLESS : duration).plusNanos(999_999).toMillis();
    }

    static long positiveMillis(String what, Duration duration) {
        require(!duration.isZero(), what + " must be more than zero");
        return millis(what, duration);
    }

    static long ttl(Duration ttl) {
        require(ttl.compareTo(Duration.ofSeconds(1)) >= 0 && ttl.compareTo(DAY) <= 0,
                "the TTL must be from a second to a day; to hold a lock for days, use \"lockd acquire\"");
        return ttl.toMillis();
    }

    static long hold(Duration hold) {
        require(hold.compareTo(DAY) <= 0, "the minimum hold must be at most a day");
        return positiveMillis("the minimum hold", hold);
    }

    static String owner(String owner) {
        return text("the owner", owner, MAX_OWNER_BYTES);
    }

    /** Also refuses half a surrogate pair, which a node would read as another character. */
    static String text(String what, String text, int maxBytes) {
        for (int i = 0; i < text.length(); i = text.offsetByCodePoints(i, 1)) {
            int type = Character.getType(text.codePointAt(i));
            if (type == Character.CONTROL || type == Character.SURROGATE) {
                throw new IllegalArgumentException(what + " must be valid Unicode without control characters");
            }
        }
        if (utf8Length(text) > maxBytes) {
            throw new IllegalArgumentException(what + " must be at most " + maxBytes + " bytes long");
        }
        return text;
    }

    static Map<String, String> metadata(Map<String, String> metadata) {
        Map<String, String> copy = Map.copyOf(metadata);
        require(utf8Length(copy) <= MAX_METADATA_BYTES, "the metadata must be at most 4 KiB long");
        return copy;
    }

    static int utf8Length(Map<String, String> metadata) {
        return metadata.entrySet().stream().mapToInt(e -> utf8Length(e.getKey()) + utf8Length(e.getValue())).sum();
    }

    private static int utf8Length(String text) {
        return text.getBytes(StandardCharsets.UTF_8).length;
    }
}
