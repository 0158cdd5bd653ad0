package lockd;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLEngineResult.Status;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;

/** A link with TLS. Reading and writing also do the handshake, and what the peer asks for later, such as a new key. */
final class TlsLink implements Link {
    private static final List<String> PROTOCOLS = List.of("TLSv1.2", "TLSv1.3");

    private final SocketChannel channel;
    private final SSLEngine engine;
    private final ByteBuffer nothing = ByteBuffer.allocate(0);
    /** Encrypted bytes that the engine has yet to read. */
    private ByteBuffer incoming;
    /** Encrypted bytes that the socket has yet to take. */
    private ByteBuffer outgoing;

    /** The peer needs a certificate for the host of the address, wherever the channel leads. */
    TlsLink(SocketChannel channel, SSLContext context, Address address) throws SSLException {
        this.channel = channel;
        String host = address.host().replaceAll("^\\[|(%.*)?]$|\\.$", "");
        engine = context.createSSLEngine(host, address.port());
        engine.setUseClientMode(true);
        SSLParameters parameters = engine.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        parameters.setProtocols(
                Arrays.stream(parameters.getProtocols()).filter(PROTOCOLS::contains).toArray(String[]::new));
        if (!address.isIp()) {
            parameters.setServerNames(List.of(new SNIHostName(host)));
        }
        engine.setSSLParameters(parameters);
        incoming = ByteBuffer.allocate(engine.getSession().getPacketBufferSize()).flip();
        outgoing = ByteBuffer.allocate(incoming.capacity()).flip();
        engine.beginHandshake();
    }

    boolean isHandshaking() {
        return engine.getHandshakeStatus() != HandshakeStatus.NOT_HANDSHAKING;
    }

    @Override
    public void write(ByteBuffer from) throws IOException {
        while (serveEngine() && from.hasRemaining() && !isHandshaking()) {
            wrap(from);
        }
    }

    @Override
    public int read(ByteBuffer into) throws IOException {
        while (true) {
            if (!serveEngine() && engine.getHandshakeStatus() == HandshakeStatus.NEED_WRAP) {
                return 0;
            }
            SSLEngineResult result = engine.unwrap(incoming, into);
            if (result.bytesProduced() > 0) {
                return result.bytesProduced();
            }
            if (result.getStatus() == Status.CLOSED) {
                return -1;
            }
            if (result.getStatus() == Status.BUFFER_OVERFLOW) {
                throw new SSLException("a record of TLS is too large");
            }
            boolean needsBytes = result.bytesConsumed() == 0 && !hasOwnWork();
            int received = needsBytes ? fill() : 1;
            if (received <= 0) {
                return received;
            }
        }
    }

    @Override
    public boolean wantsToWrite(ByteBuffer from) {
        return outgoing.hasRemaining() || from.hasRemaining() && !isHandshaking();
    }

    /** Tells the peer that the connection ends, or why the handshake has failed, if the socket has room for that. */
    void sayGoodbye() throws IOException {
        engine.closeOutbound();
        serveEngine();
    }

    private boolean hasOwnWork() {
        HandshakeStatus status = engine.getHandshakeStatus();
        return status == HandshakeStatus.NEED_TASK || status == HandshakeStatus.NEED_WRAP;
    }

    /** Does what the engine needs, except reading. It returns false if the socket has no room for that. */
    private boolean serveEngine() throws IOException {
        while (flush()) {
            if (!hasOwnWork()) {
                return true;
            }
            Runnable task = engine.getDelegatedTask();
            if (task != null) {
                task.run();
            } else {
                wrap(nothing);
            }
        }
        return false;
    }

    /** The previous record must have been flushed. It throws rather than make no progress, which would never end. */
    private void wrap(ByteBuffer from) throws SSLException {
        outgoing = withRoomForRecord(outgoing.clear());
        try {
            SSLEngineResult result = engine.wrap(from, outgoing);
            if (result.bytesProduced() == 0 && (result.getStatus() != Status.OK || hasOwnWork())) {
                throw new SSLException("TLS cannot send: " + result.getStatus());
            }
        } finally {
            outgoing.flip();
        }
    }

    private boolean flush() throws IOException {
        if (outgoing.hasRemaining()) {
            channel.write(outgoing);
        }
        return !outgoing.hasRemaining();
    }

    private int fill() throws IOException {
        incoming = withRoomForRecord(incoming.compact());
        try {
            if (!incoming.hasRemaining()) {
                throw new SSLException("a record of TLS is too large");
            }
            return channel.read(incoming);
        } finally {
            incoming.flip();
        }
    }

    /** The engine raises its size for a peer with oversized records. */
    private ByteBuffer withRoomForRecord(ByteBuffer filling) {
        int size = engine.getSession().getPacketBufferSize();
        return size <= filling.capacity() ? filling : ByteBuffer.allocate(size).put(filling.flip());
    }
}
