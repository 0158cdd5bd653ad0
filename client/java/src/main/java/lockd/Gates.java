package lockd;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/**
 * Lets only so many threads with the same key send at a time, in the order of their arrival.
 *
 * <p>Each open request needs a connection, and one thread does all TLS handshakes for a node. A thousand at once would
 * time out together, and their retries would begin as many again.
 */
final class Gates<K> {
    private final int seats;
    private final Map<K, Gate> gates = new ConcurrentHashMap<>();

    private final class Gate {
        private final Semaphore free = new Semaphore(seats, true);
        /** Guarded by the entry of the map. */
        private int visitors;
    }

    /** One thread's time at a gate, with or without a seat. */
    final class Visit implements AutoCloseable {
        private final K key;
        private final Gate gate;
        private boolean isSeated;

        private Visit(K key, Gate gate) {
            this.key = key;
            this.gate = gate;
        }

        /** Returns whether it has got a seat in time. */
        boolean awaitSeat(long millis) throws InterruptedException {
            isSeated = gate.free.tryAcquire(millis, TimeUnit.MILLISECONDS);
            return isSeated;
        }

        @Override
        public void close() {
            if (isSeated) {
                gate.free.release();
            }
            gates.compute(key, (same, left) -> --left.visitors == 0 ? null : left);
        }
    }

    Gates(int seats) {
        this.seats = seats;
    }

    Visit visit(K key) {
        return new Visit(key, gates.compute(key, (same, found) -> {
            Gate gate = found == null ? new Gate() : found;
            gate.visitors++;
            return gate;
        }));
    }
}
