package lockd;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonIOException;
import java.util.List;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;

class GsonCheckTest {
    /** Older versions fail in these ways when they set the field of a record. */
    @Test
    void gsonThatCannotReadRecordsIsNamed() {
        for (Supplier<Wire.Renewals> oldGson : List.<Supplier<Wire.Renewals>>of(() -> {
            throw new JsonIOException("Unexpected IllegalAccessException occurred");
        }, () -> {
            throw new AssertionError(new IllegalAccessException("Can not set final field"));
        })) {
            assertAdvice("needs Gson 2.10 or later", oldGson, false);
            assertAdvice("needs Gson 2.10 or later", oldGson, true);
        }
    }

    @Test
    void missingGsonIsExplainedForEachPath() {
        Supplier<Wire.Renewals> noGson = () -> {
            throw new NoClassDefFoundError("com/google/gson/GsonBuilder");
        };
        assertAdvice("the class path has an older one or none", noGson, false);
        assertAdvice("requires com.google.gson;", noGson, true);
    }

    private static void assertAdvice(String advice, Supplier<Wire.Renewals> read, boolean isOnModulePath) {
        String message =
                assertThrows(IllegalStateException.class, () -> GsonCheck.run(read, isOnModulePath)).getMessage();
        assertTrue(message.contains(advice), message);
    }
}
