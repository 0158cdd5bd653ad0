package lockd;

import java.util.List;
import java.util.Map;

/**
 * One holder of a lock, as everybody may see it.
 *
 * @param leaseId identifies the holder's lease, and is no secret
 * @param owner the text by which the holder names itself
 * @param mode how it holds the lock
 * @param token its fencing token
 * @param permits how many permits of a semaphore it has
 * @param slots the numbers of its permits, if it has asked for slots or a pool
 * @param resources its resources of a pool
 * @param metadata what it has published, such as the address of a leader
 */
public record Holder(
        String leaseId, String owner, Mode mode, long token, int permits,
        List<Integer> slots, List<String> resources, Map<String, String> metadata) {

    /** Copies the collections. Null stands for an empty one. */
    public Holder {
        slots = Wire.listOf(slots);
        resources = Wire.listOf(resources);
        metadata = metadata == null ? Map.of() : Map.copyOf(metadata);
    }
}
