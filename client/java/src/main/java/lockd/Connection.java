package lockd;

import java.io.EOFException;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.net.SocketException;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.SSLContext;

/**
 * A connection to a node, for one request at a time. No method blocks: its user calls {@link #watch}, and tries again.
 * It belongs to one {@link Lane} or to the {@link Pool}. After an exception, it must be closed.
 */
final class Connection {
    private enum Phase { NEW, CONNECTING, TUNNELLING, HANDSHAKING, ESTABLISHED }

    final Route route;
    /** Null for plain HTTP. */
    final SSLContext tls;
    /** The time of its last response, if that was a grant. */
    long grantedAt = -Clock.NEVER;
    /** Whether its last response was a 5xx from no node. */
    boolean hasGatewayError;

    private final Address address;
    private final SocketChannel channel;
    /** One for each lane that has used it. */
    private final List<SelectionKey> keys = new ArrayList<>(2);

    private Phase phase = Phase.NEW;
    private Link link;
    private ByteBuffer unsent = ByteBuffer.allocate(0);
    private ResponseParser parser;
    private boolean isReusable = true;

    /** It throws if the process can have no further socket. */
    Connection(Address address, Route route, SSLContext tls) throws IOException {
        this.address = address;
        this.route = route;
        this.tls = tls;
        channel = SocketChannel.open();
    }

    boolean isEstablished() {
        return phase == Phase.ESTABLISHED;
    }

    /** Continues with TCP, a proxy's tunnel and TLS, and returns whether it can take a request. */
    boolean establish(ByteBuffer buffer) throws IOException {
        if (phase == Phase.NEW) {
            connect(route.target());
        }
        if (phase == Phase.CONNECTING && channel.finishConnect()) {
            handleConnected();
        }
        if (phase == Phase.TUNNELLING && isTunnelOpen(buffer)) {
            beginHandshake();
        }
        if (phase == Phase.HANDSHAKING && hasShakenHands(buffer)) {
            phase = Phase.ESTABLISHED;
        }
        return isEstablished();
    }

    /** Begins a request, which {@link #transfer} sends. */
    void begin(HttpRequest request) {
        unsent = request.encode(route.proxy() != null && tls == null);
        parser = new ResponseParser(false);
    }

    /** Writes and reads what it can. It returns the response once that is complete, and otherwise null. */
    HttpResponse transfer(ByteBuffer buffer) throws IOException {
        link.write(unsent);
        while (true) {
            int received = read(buffer);
            if (received == 0) {
                return null;
            }
            HttpResponse response = received < 0 ? parser.end() : parser.feed(buffer);
            if (response != null) {
                isReusable = response.keepsConnection() && !unsent.hasRemaining() && !buffer.hasRemaining();
                parser = null;
                unsent = ByteBuffer.allocate(0);
                return response;
            }
        }
    }

    /** Returns whether the last response has left it fit for another request. */
    boolean isReusable() {
        return isReusable;
    }

    /** Returns whether the peer has neither closed the idle connection, nor sent anything, such as a status 408. */
    boolean isQuiet(ByteBuffer buffer) {
        try {
            return link.read(buffer.clear()) == 0;
        } catch (IOException e) {
            return false;
        }
    }

    /** Lets a selector run a handler whenever the connection can continue. */
    void watch(Selector selector, Runnable handler) throws ClosedChannelException {
        int operations = phase == Phase.CONNECTING ? SelectionKey.OP_CONNECT
                : SelectionKey.OP_READ | (link.wantsToWrite(unsent) ? SelectionKey.OP_WRITE : 0);
        SelectionKey key = channel.register(selector, operations, handler);
        if (!keys.contains(key)) {
            keys.add(key);
        }
    }

    void unwatch(Selector selector) {
        SelectionKey key = channel.keyFor(selector);
        if (key != null) {
            key.interestOps(0).attach(null);
        }
    }

    void close() {
        try (channel) {
            if (link instanceof TlsLink secured) {
                secured.sayGoodbye();
            }
        } catch (IOException e) {
            // The peer has closed it first.
        } finally {
            keys.forEach(key -> key.selector().wakeup()); // the socket stays open until each has dropped its key
        }
    }

    private void connect(InetSocketAddress target) throws IOException {
        link = new Link.Plain(channel);
        channel.configureBlocking(false);
        channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
        channel.connect(target);
        phase = Phase.CONNECTING;
    }

    private void handleConnected() throws IOException {
        if (tls == null) {
            phase = Phase.ESTABLISHED;
        } else if (route.proxy() == null) {
            beginHandshake();
        } else {
            unsent = HttpRequest.connect(address);
            parser = new ResponseParser(true);
            phase = Phase.TUNNELLING;
        }
    }

    private boolean isTunnelOpen(ByteBuffer buffer) throws IOException {
        HttpResponse response = transfer(buffer);
        if (response == null) {
            return false;
        }
        if (response.status() / 100 != 2) {
            throw new ProtocolException("the proxy refuses a tunnel with status " + response.status());
        }
        requireNoBytes(buffer.remaining());
        isReusable = true;
        return true;
    }

    private void beginHandshake() throws IOException {
        link = new TlsLink(channel, tls, address);
        phase = Phase.HANDSHAKING;
    }

    private boolean hasShakenHands(ByteBuffer buffer) throws IOException {
        int received = link.read(buffer.clear());
        if (received < 0) {
            throw new EOFException("the connection was closed during the TLS handshake");
        }
        requireNoBytes(received);
        return !((TlsLink) link).isHandshaking();
    }

    private static void requireNoBytes(int count) throws ProtocolException {
        if (count > 0) {
            throw new ProtocolException("the peer has responded before the request");
        }
    }

    /** A peer that closes without reading the whole request resets the connection after its response. */
    private int read(ByteBuffer buffer) throws IOException {
        try {
            return link.read(buffer.clear());
        } catch (SocketException e) {
            if (parser.endsWithConnection()) {
                return -1;
            }
            throw e;
        } finally {
            buffer.flip();
        }
    }
}
