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

    /** Removes a byte order mark, white space, and one pair of quotes. */
    static String clean(String text) {
        String stripped = text.replace("\ufeff", "").strip();
        var quoted = QUOTED.matcher(stripped);
        return quoted.matches() ? quoted.group(2).strip() : stripped;
    }

    /** Reads UTF-8, or UTF-16 with a byte order mark. The error does not show the path, which may be a secret. */
    static String read(Setting file) {
        byte[] bytes;
        // An interrupted thread can read from a stream, but not from a channel.
        try (InputStream in = new FileInputStream(clean(file.value()))) {
            bytes = in.readNBytes(MAX_FILE_BYTES);
        } catch (IOException e) {
            throw new IllegalArgumentException(file + " does not name a readable file");
        }
        int mark = bytes.length < 2 ? 0 : (bytes[0] & 0xff) << 8 | bytes[1] & 0xff;
        boolean isUtf16 = mark == 0xfeff || mark == 0xfffe;
        return new String(bytes, isUtf16 ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8).replace("\ufeff", "");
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
