package lockd;

import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** Passes TCP connections to a node, as a balancer does. It also serves as a proxy, for any host. */
final class Relay implements AutoCloseable {
    /** In the order of their arrival. */
    final List<Pipe> pipes = new CopyOnWriteArrayList<>();

    /** Whether new connections get no service. */
    volatile boolean isFull;
    /** The size of the pieces in which it passes bytes on. */
    volatile int pieceBytes = 8192;
    volatile String tunnelStatus = "200 Connection established";

    private final ServerSocket listener = new ServerSocket(0, 0, InetAddress.getByName("127.0.0.1"));
    private final int nodePort;

    /** One connection. */
    final class Pipe {
        /** What the client has sent. */
        final StringBuffer sent = new StringBuffer();

        volatile boolean isSilent = isFull;
        volatile boolean isClosedByClient;

        private final Socket near;

        private Pipe(Socket near) {
            this.near = near;
        }

        void close() throws IOException {
            near.close();
        }

        private Void serve() throws IOException {
            try (near; Socket far = new Socket(listener.getInetAddress(), nodePort)) {
                near.setTcpNoDelay(true);
                far.setTcpNoDelay(true);
                Fixture.inThread(() -> passResponses(far));
                InputStream in = near.getInputStream();
                byte[] piece = new byte[pieceBytes];
                for (int size = in.read(piece); size >= 0; size = in.read(piece)) {
                    boolean hadHead = sent.indexOf("\r\n\r\n") >= 0;
                    sent.append(new String(piece, 0, size, StandardCharsets.ISO_8859_1));
                    if (!hadHead && sent.charAt(0) == 'C') {
                        respondToConnect();
                    } else if (!isSilent) {
                        far.getOutputStream().write(piece, 0, size);
                    }
                }
                return null;
            } finally {
                isClosedByClient = true;
            }
        }

        private void respondToConnect() throws IOException {
            if (sent.indexOf("\r\n\r\n") >= 0) {
                String response = "HTTP/1.1 " + tunnelStatus + "\r\n\r\n";
                near.getOutputStream().write(response.getBytes(StandardCharsets.ISO_8859_1));
            }
        }

        private Void passResponses(Socket far) throws IOException {
            try (near) {
                byte[] piece = new byte[pieceBytes];
                for (int size = far.getInputStream().read(piece); size >= 0; size = far.getInputStream().read(piece)) {
                    if (!isSilent) {
                        near.getOutputStream().write(piece, 0, size);
                    }
                }
                return null;
            }
        }
    }

    Relay(FakeNode node) throws IOException {
        nodePort = node.port();
        Fixture.inThread(this::accept);
    }

    int port() {
        return listener.getLocalPort();
    }

    String address() {
        return "127.0.0.1:" + port();
    }

    /** Lets the open connections die without a word, as at a power loss. */
    void silenceAll() {
        pipes.forEach(pipe -> pipe.isSilent = true);
    }

    void closeAll() throws IOException {
        for (Pipe pipe : pipes) {
            pipe.close();
        }
    }

    private Void accept() throws IOException {
        while (true) {
            Pipe pipe = new Pipe(listener.accept());
            pipes.add(pipe);
            Fixture.inThread(pipe::serve);
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        closeAll();
    }
}
