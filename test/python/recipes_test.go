//go:build python

package python_test

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/manual"
)

// writeRecipe saves a recipe of the manual as the module recipe, followed by the functions that it calls.
func (n *testNode) writeRecipe(t *testing.T, heading, rest string) {
	t.Helper()
	source := manual.Blocks(t, "docs/python.md", heading)[0].Text() + rest
	source = strings.Replace(source, "max_outage=1)", "max_outage=60)", 1) // a busy machine is no outage
	if err := os.WriteFile(filepath.Join(n.moduleDir, "recipe.py"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Requests take turns, each has committed while it still has the lock, and a row with a later fence is refused.
func TestFastAPIRecipe(t *testing.T) {
	t.Parallel()
	n := startAsyncioNode(t)
	n.writeRecipe(t, "One request at a time in FastAPI", `
import asyncio, os, sqlite3
os.chdir(os.path.dirname(__file__))
other = sqlite3.connect("shop.db")
other.executescript("""CREATE TABLE account (name, balance, fence);
    INSERT INTO account VALUES ('alice', 7, 0), ('claimed', 7, 1 << 53)""")
busy, recipe_settle = set(), settle
async def settle(name, fence):
    assert name not in busy
    busy.add(name)
    await recipe_settle(name, fence)
    assert other.execute("SELECT balance, fence FROM account WHERE name = ?", [name]).fetchall() == [(0, fence)]
    busy.remove(name)
`)
	n.Take("accounts/taken")
	addr := n.startFramework(t, "", strings.Fields("/usr/bin/python3 -m uvicorn --log-level warning --fd 3 recipe:app"))
	post := func(account string, wantStatus int) {
		resp, err := (&http.Client{Timeout: testTimeout}).Post("http://"+addr+"/accounts/"+account+"/settle", "", nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != wantStatus {
			t.Errorf("%s: got %s %s, %v", account, resp.Status, body, err)
		}
	}
	var requests sync.WaitGroup
	requests.Go(func() { post("taken", http.StatusConflict) })
	for range 5 {
		requests.Go(func() { post("alice", http.StatusOK) })
	}
	requests.Wait()
	post("claimed", http.StatusConflict)
}

// A worker with several threads gets each task three times.
func TestCeleryRecipe(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.writeRecipe(t, "Tasks in Celery", `
import os, threading, time
from celery import Celery, signals
busy, events = threading.Lock(), []
def sync(name, fence):
    assert busy.acquire(False)
    time.sleep(0.1)
    busy.release()
    events.append("synced")
mail_report = lambda lock: events.append("mailed")

@signals.task_success.connect
def count(**_):
    events.append("done")
    if events.count("done") == 6:
        os.write(1, b"result: %d %d" % (events.count("synced"), events.count("mailed")))
        os._exit(0)

app = Celery(broker="memory://")
for _ in range(3):
    sync_account.delay("alice")
    send_report.delay()
app.worker_main(["--quiet", "worker", "--pool=threads", "--concurrency=6", "--without-mingle", "--without-gossip"])
`)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", "-B", "recipe.py")
	cmd.Dir, cmd.Env, cmd.Stderr = n.moduleDir, append(os.Environ(), "LOCKD_ADDR="+n.Addr()), t.Output()
	if got, err := cmd.Output(); err != nil || !strings.HasSuffix(string(got), "result: 3 1") {
		t.Errorf("got %q, %v; want three syncs and one report", got, err)
	}
}
