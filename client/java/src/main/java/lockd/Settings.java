package lockd;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.regex.Pattern;

/** Values from variables and files, as people really type and save them. */
final class Settings {
    private static final int MAX_FILE_BYTES = 4 << 20;
    private static final Pattern QUOTED = Pattern.compile("([\"'])(.*)\\1", Pattern.DOTALL);
    /** An access token, an invitation or a JWT, which somebody may have pasted in place of a path. */
    private static final String SECRET =
            "lockdj?_[0-9a-v]*_[0-9a-v]+|lockd_[0-9A-Za-z]{16,}|e[wy][\\w-]{8,}\\.e[wy][\\w.-]+";

    private Settings() {
    }

    /**
     * A value, which may be a secret.
     *
     * @param source the variable or the builder's method, for messages
     */
    record Setting(String value, String source) {
        @Override
        public String toString() {
            return source;
        }
    }

    /** Removes white space, a byte order mark, and one pair of quotes. */
    static String clean(String text) {
        String stripped = trim(text);
        var quoted = QUOTED.matcher(stripped);
        return quoted.matches() ? quoted.group(2).strip() : stripped;
    }

    private static String trim(String text) {
        return text.replace('\ufeff', ' ').strip();
    }

    /**
     * Returns the text of a file, with a source that names the file. If a setting does not name a readable file, the
     * error leaves out its value, which may be a misplaced secret.
     */
    static Setting read(Setting file) {
        String path = clean(file.value());
        String shownPath = path.replaceAll(SECRET, "(secret)");
        // An interrupted thread can read from a stream, but not from a channel.
        try (InputStream in = new FileInputStream(path)) {
            String text = new String(in.readNBytes(MAX_FILE_BYTES), StandardCharsets.UTF_8);
            return new Setting(trim(text), shownPath + " (" + file + ", read as UTF-8)");
        } catch (IOException e) {
            boolean isInDirectory = ClientDirectory.VARIABLE.equals(file.source());
            String source = isInDirectory ? shownPath + " (" + file + ")" : file.source();
            throw new IllegalArgumentException(source + " does not name a readable file");
        }
    }

    /** Returns a text such as "billing.jar 4711 on web-1", in which lockd recognizes the host. It has no arguments. */
    static String defaultOwner() {
        String command = System.getProperty("sun.java.command", "").split(" ", 2)[0];
        String program = command.substring(Math.max(command.lastIndexOf('/'), command.lastIndexOf('\\')) + 1);
        program = program.replaceAll("[^\\w.$-]", "");
        program = program.isEmpty() ? "java" : program.substring(Math.max(program.length() - 100, 0));
        return program + " " + ProcessHandle.current().pid() + " on " + host();
    }

    /** It tries the DNS last, which can take seconds. */
    private static String host() {
        try (InputStream in = new FileInputStream("/proc/sys/kernel/hostname")) {
            return new String(in.readAllBytes(), StandardCharsets.UTF_8).strip();
        } catch (IOException notLinux) {
            return Objects.requireNonNullElseGet(System.getenv("COMPUTERNAME"), Settings::resolvedHost);
        }
    }

    private static String resolvedHost() {
        try {
            return InetAddress.getLocalHost().getHostName();
        } catch (IOException e) {
            return "unknown-host";
        }
    }
}
