package lockd;

import java.util.function.Supplier;

/** A framework can impose a Gson that cannot read records. Each response would then look like the fault of a node. */
final class GsonCheck {
    private GsonCheck() {
    }

    /** Reads the response to a renewal, which also prepares Gson for the first real one. */
    static void run() {
        run(() -> Wire.JSON.fromJson("{\"results\":[{\"expires_in_ms\":1,\"lost\":[{}]}]}", Wire.Renewals.class));
    }

    static void run(Supplier<Wire.Renewals> read) {
        try {
            read.get();
        } catch (RuntimeException | AssertionError | LinkageError e) {
            throw new IllegalStateException("the lockd client needs Gson 2.10 or later, but the class path has an "
                    + "older one or none; with Spring Boot, set the property gson.version", e);
        }
    }
}
