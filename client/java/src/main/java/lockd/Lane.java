package lockd;

import java.nio.ByteBuffer;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/** A thread with its open requests. Renewals have their own, so that the handshakes of calls cannot delay them. */
final class Lane {
    final Transport transport;
    final EventLoop loop;
    /** For whichever connection is being read. */
    final ByteBuffer buffer = ByteBuffer.allocate(Link.READ_BUFFER_BYTES);
    /** Belongs to the thread. */
    final Set<Flight> flights = new LinkedHashSet<>();
    /** For a {@link Router}. */
    final Runnable onLookup;

    Lane(Transport transport, String name) {
        this.transport = transport;
        loop = transport.threads.add(new EventLoop(transport.threads, transport.clock, name, this::failAll));
        loop.addTicker(this::reviewAll);
        onLookup = () -> loop.execute(this::reviewAll);
    }

    /** May be called from any thread. */
    void send(Exchange<?> exchange) {
        Flight flight = new Flight(this, exchange);
        exchange.result.whenComplete((response, cancellation) -> {
            if (cancellation != null) {
                loop.execute(() -> flight.review(transport.clock.now()));
            }
        });
        loop.execute(flight::start);
        if (loop.isClosed()) {
            exchange.failWith(new ClientClosedException());
        }
    }

    /** Returns whether there are open requests. */
    private boolean reviewAll() {
        long now = transport.clock.now();
        List.copyOf(flights).forEach(flight -> flight.review(now));
        return !flights.isEmpty();
    }

    private void failAll() {
        List.copyOf(flights).forEach(flight -> flight.fail(new ClientClosedException()));
    }
}
