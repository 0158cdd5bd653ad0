import java.time.Duration;
import java.util.List;
import lockd.ClientClosedException;
import lockd.HeldLock;
import lockd.JobBlockedException;
import lockd.JobOptions;
import lockd.LockHeldException;
import lockd.LockLostException;
import lockd.LockdClient;
import lockd.LockdException;
import lockd.SupersededException;

/** Takes a lock and runs a job, with the settings in the environment. The argument is a namespace. */
public final class App {
    /** An application's tests must be able to make each exception. */
    static final List<LockdException> EXCEPTIONS = List.of(
            new LockdException("unavailable", "down"), new ClientClosedException(), new JobBlockedException("blocked"),
            new LockHeldException("held", List.of()), new LockLostException("lost"), new SupersededException("newer"));

    public static void main(String[] arguments) throws InterruptedException {
        String name = arguments[0] + "/report";
        try (LockdClient client = LockdClient.fromEnvironment()) {
            try (HeldLock lock = client.lock(name)) {
                System.out.println("holder: " + (client.state(name).holders().get(0).token() == lock.token()));
            }
            System.out.println("released: " + !client.state(name).isHeld());
            JobOptions options = JobOptions.ofHold(Duration.ofMinutes(1));
            System.out.println("job: " + client.runJob(arguments[0] + "/job", options, HeldLock::check));
        } catch (LockdException e) {
            System.out.println("refused: " + e.code());
        }
    }
}
