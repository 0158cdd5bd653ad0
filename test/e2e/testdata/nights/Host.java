import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import lockd.HeldLock;
import lockd.JobOptions;
import lockd.LockdClient;

/** The counterpart of host.go for Java. */
public final class Host {
    private static final int SKIPPED = 75;

    private Host() {
    }

    /** Runs the job, unless another host does. */
    public static void main(String[] args) throws IOException, InterruptedException {
        JobOptions options = JobOptions.ofHold(Duration.ofSeconds(Long.parseLong(args[0])))
                .ttl(Duration.ofSeconds(Long.parseLong(args[1])))
                .metadata(Map.of("overdue_after", args[2]));
        System.exit(LockdClient.fromEnvironment().runJob("jobs/nightly", options, Host::report) ? 0 : SKIPPED);
    }

    private static void report(HeldLock lock) throws IOException, InterruptedException {
        Process job = new ProcessBuilder("./report").inheritIO().start();
        try {
            if (job.waitFor() != 0) {
                throw new IOException("./report has exited with status " + job.exitValue());
            }
        } finally {
            job.destroyForcibly();
        }
    }
}
