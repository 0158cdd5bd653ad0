package lockd;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import lockd.Settings.Setting;

/** The directory in LOCKD_CLIENT_DIR, whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE. */
final class ClientDirectory {
    static final String VARIABLE = "LOCKD_CLIENT_DIR";

    /** Null if the variable is not set. Links stay unresolved, because Kubernetes updates a Secret by replacing one. */
    private final File directory;

    /** The variable may be null. */
    ClientDirectory(Setting variable) {
        directory = variable == null ? null : new File(Settings.clean(variable.value())).getAbsoluteFile();
    }

    /** Returns the addresses as a list with commas, or null if there is no directory. */
    Setting addresses() {
        if (directory == null) {
            return null;
        }
        Setting file = Settings.read(setting(new File(directory, "addresses")));
        String text = file.value().replaceAll("(?m)(^|\\s)#.*", "");
        return new Setting(text.strip().replace('\n', ','), file.source());
    }

    /**
     * Returns null if there is no directory, or if the file is certainly absent. If the directory is missing or closed
     * to this user, reading the file reports that.
     */
    Setting optionalFile(String name) {
        if (directory == null) {
            return null;
        }
        var file = new File(directory, name);
        boolean isAbsent = directory.isDirectory() && Files.notExists(file.toPath(), LinkOption.NOFOLLOW_LINKS);
        return isAbsent ? null : setting(file);
    }

    private static Setting setting(File file) {
        return new Setting(file.getPath(), VARIABLE);
    }
}
