import java.io.BufferedReader;
import java.io.IOException;
import java.io.OutputStream;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import lockd.HeldLock;
import lockd.LockdClient;

/**
 * The workload "java". It listens on the Unix socket that its argument names, and gives each connection a thread. That
 * acquires and releases each lock that the connection names, and then sends a line. All threads share one client.
 */
final class Pairs {
    /** All workers connect at the same time. */
    private static final int BACKLOG = 4096;

    private Pairs() {
    }

    public static void main(String[] args) throws IOException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        try (LockdClient client = LockdClient.fromEnvironment();
                ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
            listener.bind(UnixDomainSocketAddress.of(args[0]), BACKLOG);
            new Thread(Pairs::exitWithParent).start();
            System.out.println("listening");
            while (true) {
                SocketChannel worker = listener.accept();
                new Thread(() -> serve(client, worker)).start();
            }
        }
    }

    private static void exitWithParent() {
        try {
            System.in.transferTo(OutputStream.nullOutputStream());
        } catch (IOException e) {
            throw new IllegalStateException(e);
        }
        System.exit(0);
    }

    private static void serve(LockdClient client, SocketChannel worker) {
        try (var names = new BufferedReader(Channels.newReader(worker, StandardCharsets.UTF_8))) {
            for (String name = names.readLine(); name != null; name = names.readLine()) {
                HeldLock lock = client.lock(name);
                lock.close();
                worker.write(ByteBuffer.wrap(new byte[] {'\n'}));
            }
        } catch (IOException | InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
