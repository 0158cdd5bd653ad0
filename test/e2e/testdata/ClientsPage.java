import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import lockd.*;

/** Runs the Java examples of docs/clients.md, which the test inserts. The argument is an address without a node. */
public final class ClientsPage {
    private final System.Logger logger = System.getLogger("page");
    private final LockdClient client;
    private Duration maxOutage = Duration.ofMinutes(1);
    private boolean isFollowing;

    /** Stands for Spring's annotation. */
    @interface Scheduled {
        String cron();
    }

    private ClientsPage(LockdClient client) {
        this.client = client;
    }

    public static void main(String[] args) throws Exception {
        // PAGE: Connect
        // PAGE: A lock
        try (var quickToNotice = LockdClient.builder().ttl(Duration.ofSeconds(9)).build()) {
            new ClientsPage(quickToNotice).migrate();
        }

        var page = new ClientsPage(client);
        page.tryCleanup();
        page.tryCleanup();
        client.lock("jobs/cleanup").run(lock -> page.tryCleanup());

        page.addRows();
        page.bill();
        page.bill();

        System.out.println(page.settleAccount("alice"));
        System.out.println(page.settleAccount("taken"));
        System.out.println(new ClientsPage(LockdClient.fromEnvironment()).settleAccount("lost"));
        var cutOff = new ClientsPage(LockdClient.builder().addresses(args[0]).build());
        cutOff.maxOutage = Duration.ofMillis(1);
        System.out.println(cutOff.settleAccount("alice"));

        Executors.newSingleThreadExecutor().submit(page::follow);
        // PAGE: A leader
    }

    private void migrate() throws InterruptedException {
        // PAGE: When the lock is lost
    }

    private void tryCleanup() throws InterruptedException {
        // PAGE: Wait or try
    }

    private void addRows() throws Exception {
        var executor = Executors.newSingleThreadExecutor();
        // PAGE: Nested calls
        executor.shutdown();
    }

    // PAGE: A scheduled job

    // PAGE: Web servers

    private Void follow() throws InterruptedException {
        // PAGE: A leader
        return null;
    }

    private static String createReport() {
        return "report";
    }

    private static void save(String report, long token) {
        System.out.println("saved " + report);
    }

    private static void copyRows(long token) throws InterruptedException {
        System.out.println("copying");
        Thread.sleep(Long.MAX_VALUE);
    }

    private static void cleanUp() {
        System.out.println("cleaned up");
    }

    private int saveRow(String row, long token) throws InterruptedException {
        boolean isLent = client.state("reports/sales").holders().get(0).token() == token;
        System.out.println(row + (isLent ? " borrows" : " has another token"));
        return 1;
    }

    private static void sendInvoices(long token) {
        System.out.println("invoiced");
    }

    private void settle(String name, long token) {
        System.out.println("settled " + name);
        if (name.equals("lost")) {
            client.close();
        }
    }

    private static void startDueJobs(long token) {
    }

    private void connectTo(String address) {
        if (address != null && !isFollowing) {
            isFollowing = true;
            System.out.println("following " + address);
        }
    }
}
