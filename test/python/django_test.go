//go:build python

package python_test

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// djangoSite completes the guide's view. It prints the status of each response, and the balance that a second
// connection sees at the moment of the release, as the lock's next holder would.
const djangoSite = `
import contextlib, socket, sqlite3
import django, django.conf
django.conf.settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test", DATABASES={
    "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db", "ATOMIC_REQUESTS": True}})
django.setup()
logging.disable()
import django.db, django.test, django.urls
urlpatterns = [django.urls.path("<name>", settle_account)]
other = sqlite3.connect("shop.db")
other.executescript("CREATE TABLE account (balance); INSERT INTO account VALUES (0)")

def settle(name, fence):
    django.db.connection.cursor().execute("UPDATE account SET balance = balance + 1")
    if name == "broken":
        raise ValueError
    if name == "lost":
        client.close()

class Observer:
    @contextlib.contextmanager
    def lock(self, name, wait, max_outage):
        with client.lock(name, wait=wait, max_outage=60) as lock:  # a busy machine is no outage
            yield lock
            print("balance", *other.execute("SELECT balance FROM account").fetchall()[0])

def post(name):
    print(name, django.test.Client(raise_request_exception=False).post("/" + name).status_code)

client, locks = locks, Observer()
for name in "alice", "broken", "taken", "lost":
    post(name)
with socket.socket() as unreachable:
    unreachable.bind(("127.0.0.1", 0))
    locks = lockd.Client("%s:%d" % unreachable.getsockname())
    post("outage")
`

// With ATOMIC_REQUESTS, the guide's view commits before it releases the lock, and rolls back if the work fails. It has
// a response for a free lock, a held one, a lost one and an outage.
func TestDjangoView(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.Take("accounts/taken")
	view := manual.Blocks(t, "docs/python.md", "Web servers")[0].Text()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", "-B", "-c", view+djangoSite)
	cmd.Dir, cmd.Env, cmd.Stderr = n.moduleDir, append(os.Environ(), "LOCKD_ADDR="+n.Addr()), t.Output()
	want := strings.Join([]string{
		"balance 1", "alice 200", "broken 500", "taken 409", "balance 2", "lost 503", "outage 503", "",
	}, "\n")
	if got, err := cmd.Output(); err != nil || string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
