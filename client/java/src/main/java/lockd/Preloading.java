package lockd;

import java.lang.invoke.MethodHandles;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Initializes classes when a client is built. If that ran out of memory at their first use, the JVM would never try
 * again, and no later lock could be renewed or released.
 */
final class Preloading {
    /** All that have a static initializer, or a nested class with one. */
    static final List<Class<?>> CLASSES = List.of(
            AccessToken.class, Acquirer.class, Address.class, Callback.class, Chain.class, Checks.class,
            Connection.class, Failure.class, HttpRequest.class, Job.class, JobOptions.class, LockName.class, Mode.class,
            Options.class, PemKey.class, Preloading.class, Release.class, ResponseParser.class, Settings.class,
            Threads.class, TlsFiles.class, TlsLink.class, Wire.class);

    private Preloading() {
    }

    static void run() {
        ThreadLocalRandom.current();
        try {
            for (Class<?> host : CLASSES) {
                for (Class<?> member : host.getNestMembers()) {
                    MethodHandles.lookup().ensureInitialized(member);
                }
            }
        } catch (IllegalAccessException e) {
            throw new AssertionError(e);
        }
    }
}
