package lockd;

import com.google.gson.annotations.SerializedName;

/** How a lock is held. */
public enum Mode {
    /** By one holder. */
    @SerializedName("exclusive") EXCLUSIVE,
    /** By any number of readers. */
    @SerializedName("shared") SHARED,
    /** As a semaphore or a pool. */
    @SerializedName("permit") PERMIT
}
