/**
 * The client of lockd, a distributed lock service. Start with {@link lockd.LockdClient}.
 *
 * <pre>{@code
 * var client = LockdClient.fromEnvironment(); // once, for the whole program
 *
 * try (var lock = client.lock("accounts/" + name, Options.ofWait(Duration.ofSeconds(5)))) {
 *     settle(name, lock.token());
 * }
 * }</pre>
 *
 * <p>No argument may be null, and no method returns null. A bad argument throws {@link IllegalArgumentException} before
 * any request is sent. Warnings go to the {@link System.Logger} named {@code lockd}.
 */
package lockd;
