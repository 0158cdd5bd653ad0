package lockd;

import java.util.function.Supplier;

/** A framework can impose a Gson that cannot read records. Each response would then look like the fault of a node. */
final class GsonCheck {
    private GsonCheck() {
    }

    /** Reads the response to a renewal, which also prepares Gson for the first real one. */
    static void run() {
        String response = "{\"results\":[{\"expires_in_ms\":1,\"lost\":[{}]}]}";
        run(() -> Wire.JSON.fromJson(response, Wire.Renewals.class), GsonCheck.class.getModule().isNamed());
    }

    static void run(Supplier<Wire.Renewals> read, boolean isOnModulePath) {
        try {
            read.get();
        } catch (RuntimeException | AssertionError | LinkageError e) {
            // The client is an automatic module, which cannot require another one. Java then leaves Gson's jar unused.
            if (isOnModulePath && e instanceof NoClassDefFoundError) {
                throw new IllegalStateException("the lockd client needs Gson's module: put Gson on the module path, "
                        + "and add \"requires com.google.gson;\" to your module-info.java, or start java with "
                        + "--add-modules com.google.gson", e);
            }
            throw new IllegalStateException("the lockd client needs Gson 2.10 or later, but the class path has an "
                    + "older one or none; with Spring Boot, set the property gson.version", e);
        }
    }
}
