package lockd;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;

/** The bytes of a connection, with or without TLS. No method blocks. */
interface Link {
    /** A buffer for {@link #read} needs this much room, which suffices for any record of TLS. */
    int READ_BUFFER_BYTES = 64 << 10;

    /** Writes as much as the socket takes. */
    void write(ByteBuffer from) throws IOException;

    /** Returns the number of bytes, which is 0 only if the socket has no more yet, or -1 at the end. */
    int read(ByteBuffer into) throws IOException;

    /** Returns whether {@link #write} can continue once the socket has room. */
    boolean wantsToWrite(ByteBuffer from);

    /** A link without TLS. */
    record Plain(SocketChannel channel) implements Link {
        @Override
        public void write(ByteBuffer from) throws IOException {
            if (from.hasRemaining()) {
                channel.write(from);
            }
        }

        @Override
        public int read(ByteBuffer into) throws IOException {
            return channel.read(into);
        }

        @Override
        public boolean wantsToWrite(ByteBuffer from) {
            return from.hasRemaining();
        }
    }
}
