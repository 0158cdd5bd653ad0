package lockd;

import com.google.gson.JsonParseException;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import lockd.Settings.Setting;

/** The access token or JWT of a client, which may be in a file that is replaced. */
final class AccessToken {
    static final String VARIABLE = "LOCKD_TOKEN";

    private static final Pattern WORD = Pattern.compile("[\\w.~+/=-]+");
    /** The first part of a JWT is a JSON object in base64. */
    private static final Pattern JWT = Pattern.compile("e[wy][\\w-]+\\.([\\w-]+)\\.[\\w-]+");
    /** For how long after the expiry of a JWT the client waits for its successor. */
    private static final long MAX_GAP_MS = 30_000;
    /** How far a node's clock may be ahead of the client's. */
    private static final long MAX_CLOCK_LEAD_MS = 5000;

    private final String fixed;
    private final Reloading<String> fromFile;

    private record Claims(Double exp) {
    }

    /** The file comes first. Either setting may be null. */
    AccessToken(Setting file, Setting token, Clock clock, Threads threads) {
        fromFile = file == null ? null : new Reloading<>(() -> read(file), clock, threads);
        fixed = file != null || isAbsent(token) ? "" : parse(token);
    }

    /** Returns whether a setting is null, or has the fencing tokens that "lockd run" passes in the variable. */
    static boolean isAbsent(Setting token) {
        return token == null || VARIABLE.equals(token.source()) && Settings.clean(token.value()).matches("[\\d,]*");
    }

    static String read(Setting file) {
        return parse(Settings.read(file));
    }

    /** Only the variable must have a known form. A proxy may have tokens of its own. */
    private static String parse(Setting text) {
        String token = Settings.clean(Settings.clean(text.value()).replaceFirst("(?i)^bearer\\s+", ""));
        boolean hasKnownForm = token.startsWith("lockd_") || JWT.matcher(token).matches();
        Checks.require(WORD.matcher(token).matches() && (hasKnownForm || !VARIABLE.equals(text.source())),
                text + " does not have an access token: one word that begins with lockd_, or a JWT");
        return token;
    }

    /** Returns "" if the client has no token. */
    String current() {
        return fromFile == null ? fixed : fromFile.get();
    }

    /** Returns whether the file has replaced a token that got 401, or should do so soon. A wait can outlive a JWT. */
    boolean isStale(String sent) {
        return fromFile != null && (!fromFile.reload().equals(sent) || hasJustExpired(sent));
    }

    private static boolean hasJustExpired(String token) {
        Matcher jwt = JWT.matcher(token);
        if (!jwt.matches()) {
            return false;
        }
        Claims claims;
        try {
            String text = new String(Base64.getUrlDecoder().decode(jwt.group(1)), StandardCharsets.UTF_8);
            claims = Wire.JSON.fromJson(text, Claims.class);
        } catch (IllegalArgumentException | JsonParseException e) {
            return false;
        }
        if (claims == null || claims.exp() == null) {
            return false;
        }
        double ageMs = System.currentTimeMillis() - claims.exp() * 1000;
        return -MAX_CLOCK_LEAD_MS <= ageMs && ageMs < MAX_GAP_MS;
    }
}
