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
            String message = assertThrows(IllegalStateException.class, () -> GsonCheck.run(oldGson)).getMessage();
            assertTrue(message.contains("needs Gson 2.10 or later"), message);
        }
    }
}
