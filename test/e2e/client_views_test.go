//go:build slow

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// The programs of each client take their arguments from the environment. nested holds the lock OUTER, prints a line,
// reads one, and then waits for the locks in INNER. apart does the same, but waits in another thread or task, which
// does not keep OUTER from being released. waiter waits for INNER, and prints "forced" if an operator ends that. leader
// prints "leads" once it has the lock INNER.
type viewPrograms struct{ nested, apart, waiter, leader string }

var shellPrograms = viewPrograms{
	nested: `exec "$LOCKD" run $OUTER -- sh -c 'echo; read x; exec "$LOCKD" run $INNER -- true'`,
	apart:  `exec "$LOCKD" run $OUTER -- sh -c 'echo; read x; LOCKD_LEASE= exec "$LOCKD" run $INNER -- true'`,
	waiter: `"$LOCKD" run $INNER -- echo ran 2>&1 | grep -q 'an operator has ended the wait: "bad commit"' && echo forced`,
}

const pythonPrelude = `import asyncio, lockd, lockd_asyncio, os, sys, threading
outer, inner = os.environ["OUTER"], os.environ["INNER"].split()
def say(line=""): print(line, flush=True)
`

var pythonPrograms = viewPrograms{
	nested: `client = lockd.Client()
with client.mutex(outer):
    say(); input()
    client.lock(*inner)`,
	apart: `client = lockd.Client()
with client.lock(outer):
    say(); input()
    threading.Thread(target=client.lock, args=inner).start()
    input()`,
	waiter: `try: lockd.Client().lock(*inner)
except lockd.LockLost as e: say("forced" if e.forced else e)`,
	leader: `lockd.Client().lead(inner[0], lambda lock: (say("leads"), lock.wait_lost()))`,
}

var asyncioPrograms = viewPrograms{
	nested: `async def main(client):
    async with client.lock(outer):
        say(); input()
        await asyncio.wait_for(client.acquire(*inner), 600)
asyncio.run(main(lockd_asyncio.Client()))`,
	apart: `async def hold(client, held):
    async with client.lock(outer):
        say(); input(); held.set()
        await asyncio.sleep(600)
async def wait(client, held):
    await held.wait()
    await client.acquire(*inner)
async def main(client):
    held = asyncio.Event()
    await asyncio.gather(hold(client, held), wait(client, held))
asyncio.run(main(lockd_asyncio.Client()))`,
	waiter: `try: asyncio.run(lockd_asyncio.Client().acquire(*inner))
except lockd.LockLost as e: say("forced" if e.forced else e)`,
	leader: `async def lead(lock):
    say("leads")
    await asyncio.sleep(600)
asyncio.run(lockd_asyncio.Client().lead(inner[0], lead))`,
}

const javaScriptPrelude = `const client = new (require(process.env.JS).Client)();
const outer = process.env.OUTER, inner = process.env.INNER.split(" ");
const pause = () => new Promise((resolve) => { console.log(); process.stdin.once("data", resolve); });
const forever = () => new Promise(() => setInterval(() => {}, 1000));
`

var javaScriptPrograms = viewPrograms{
	nested: `client.request(outer, async () => { await pause(); await client.request(inner, forever); });`,
	apart: `new Promise((held) => client.request(outer, () => pause().then(held).then(forever)))
  .then(() => client.request(inner, forever));`,
	waiter: `client.request(inner, forever).catch((error) => console.log(error.forced ? "forced" : error));`,
	leader: `client.lead(inner[0], () => { console.log("leads"); return forever(); });`,
}

// viewProgram is a running program, or a goroutine with the Go client.
type viewProgram struct {
	input  io.Writer
	output *bufio.Reader
}

func (p viewProgram) readLine(t *testing.T) string {
	t.Helper()
	line, err := p.output.ReadString('\n')
	if err != nil {
		t.Fatalf("the program has exited: %v", err)
	}
	return strings.TrimSpace(line)
}

var viewClients = []string{"run", "go", "python", "asyncio", "javascript"}

// startViewProgram starts one of the viewPrograms of a client.
func startViewProgram(t *testing.T, c *proc.Cluster, client, kind, outer, inner string) viewProgram {
	t.Helper()
	if client == "go" {
		return startGoViewProgram(t, c, kind, outer, inner)
	}
	choose := func(p viewPrograms) string {
		return map[string]string{"nested": p.nested, "apart": p.apart, "waiter": p.waiter, "leader": p.leader}[kind]
	}
	args := map[string][]string{
		"run":        {"sh", "-c", choose(shellPrograms)},
		"python":     {"python3", "-B", "-c", pythonPrelude + choose(pythonPrograms)},
		"asyncio":    {"python3", "-B", "-c", pythonPrelude + choose(asyncioPrograms)},
		"javascript": {"node", "-e", javaScriptPrelude + choose(javaScriptPrograms)},
	}[client]
	root, err := proc.RepositoryRoot()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), "LOCKD_ADDR="+strings.Join(c.NodeURLs(), ","), "OUTER="+outer, "INNER="+inner,
		"LOCKD="+proc.BuildBinary(t), "PYTHONPATH="+filepath.Join(root, "client/python"), "JS="+filepath.Join(root, "client/js"))
	var stderr bytes.Buffer
	cmd.Stderr, cmd.WaitDelay = &stderr, proc.Patience
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cmd.Wait(); t.Failed() { // it is killed, so an error is usual
			t.Logf("%s %s: %v: %s", client, kind, err, &stderr)
		}
	})
	return viewProgram{input, bufio.NewReader(output)}
}

func startGoViewProgram(t *testing.T, c *proc.Cluster, kind, outer, inner string) viewProgram {
	client, ctx := lockclient.New(c.NodeURLs()...), t.Context()
	var wants []lockclient.Want
	for name := range strings.FieldsSeq(inner) {
		wants = append(wants, lockclient.Exclusive(name))
	}
	stdin, input := io.Pipe()
	output, stdout := io.Pipe()
	context.AfterFunc(ctx, func() { stdin.Close(); output.Close() })
	var running sync.WaitGroup
	t.Cleanup(func() { running.Wait(); client.Close() })
	running.Go(func() {
		var err error
		defer func() { stdout.CloseWithError(err) }()
		switch kind {
		case "waiter":
			_, err = client.Lock(ctx, wants...)
			if refusal, ok := errors.AsType[*lockclient.Error](err); ok && refusal.Forced && errors.Is(err, lockclient.ErrLost) {
				fmt.Fprintln(stdout, "forced")
			}
		case "leader":
			err = client.Lead(ctx, inner, func(ctx context.Context, _ uint64) error {
				fmt.Fprintln(stdout, "leads")
				<-ctx.Done()
				return nil
			})
		default:
			var held *lockclient.Lock
			if held, err = client.Lock(ctx, lockclient.Exclusive(outer)); err != nil {
				return
			}
			fmt.Fprintln(stdout)
			if _, err = stdin.Read(make([]byte, 1)); err == nil {
				_, err = client.Lock(map[string]context.Context{"nested": held.Context(), "apart": ctx}[kind], wants...)
			}
		}
	})
	return viewProgram{input, bufio.NewReader(output)}
}

func readWaits(t *testing.T, client *lockclient.Client) (waits api.Waits) {
	t.Helper()
	if err := client.Do(t.Context(), lockclient.Request{Path: "/v1/waits?limit=1000"}, &waits); err != nil {
		t.Log(err) // the caller waits for a condition
	}
	return waits
}

// Two jobs of each client take two locks in opposite orders, also as part of a multi-lock. These deadlocks are
// reported, also by new leaders. Two processes whose waits do not keep them from releasing are not.
func TestDeadlocksOfTheShippedClients(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	var programs []viewProgram
	var want []string
	for _, client := range viewClients {
		for _, pair := range []struct{ kind, name, more string }{
			{"nested", "single", ""}, {"nested", "multi", " " + client + "-%s/free"}, {"apart", "apart", ""},
		} {
			a, b := client+"-a/"+pair.name, client+"-b/"+pair.name
			programs = append(programs,
				startViewProgram(t, c, client, pair.kind, a, b+strings.ReplaceAll(pair.more, "%s", "c")),
				startViewProgram(t, c, client, pair.kind, b, a+strings.ReplaceAll(pair.more, "%s", "d")))
			if pair.kind == "nested" {
				want = append(want, a+" "+b)
			}
		}
	}
	slices.Sort(want)
	for _, p := range programs {
		p.readLine(t)
	}
	for _, p := range programs {
		if _, err := fmt.Fprintln(p.input); err != nil {
			t.Fatal(err)
		}
	}
	reader := lockclient.New(c.NodeURLs()...)
	defer reader.Close()
	seen := make(map[string]bool) // a multi-lock leaves its queue between rounds, so its deadlock comes and goes
	areAllSeen := func() bool {
		for _, circle := range readWaits(t, reader).Deadlocks {
			var locks []string
			for _, step := range circle {
				locks = append(locks, step.WaitsFor.Namespace+"/"+step.WaitsFor.Lock)
			}
			slices.Sort(locks)
			text := strings.Join(locks, " ")
			if seen[text] = true; !slices.Contains(want, text) || circle[0].WaitingLeaseID == "" {
				t.Fatalf("a false deadlock: %+v", circle)
			}
		}
		return len(seen) == len(want)
	}
	defer func() { t.Logf("the deadlocks that were seen last: %v", seen) }()
	proc.Eventually(t, proc.Patience, "all deadlocks are reported", areAllSeen)

	leader := c.AwaitLeader(c.Nodes[0].URL, "go-a")
	leader.Kill()
	proc.Eventually(t, proc.Patience, "the group has another leader", func() bool {
		return c.AwaitLeader(c.OtherNodes(leader)[0].URL, "go-a") != leader
	})
	// The system group may still have the result of its last search. This deadlock is in a later one.
	late := []viewProgram{startViewProgram(t, c, "go", "nested", "late/a", "late/a")}
	late[0].readLine(t)
	if _, err := fmt.Fprintln(late[0].input); err != nil {
		t.Fatal(err)
	}
	want = append(want, "late/a")
	proc.Eventually(t, proc.Patience, "the deadlocks are reported again", func() bool {
		if !seen["late/a"] {
			clear(seen)
		}
		return areAllSeen()
	})
}

// An operator ends the queued job of each client. None of them queues again, except a candidate for the leadership.
func TestEndedWaitIsFinal(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	operator := lockclient.New(c.NodeURLs()...)
	t.Cleanup(func() { operator.Close() })
	// awaitWaiter returns the lease that waits for a lock, once it is another one than before.
	awaitWaiter := func(t *testing.T, name, before string) (id string) {
		proc.Eventually(t, proc.Patience, "the program waits for "+name, func() bool {
			for _, w := range readWaits(t, operator).Waits {
				if w.Namespace+"/"+w.Lock == name && w.LeaseID != before {
					id = w.LeaseID
				}
			}
			return id != ""
		})
		return id
	}
	for _, client := range viewClients {
		for _, test := range []struct{ kind, name, more string }{
			{"waiter", "single", ""}, {"waiter", "multi", " other/" + client}, {"leader", "leader", ""},
		} {
			if client == "run" && test.kind == "leader" {
				continue // there is no such command
			}
			t.Run(client+"-"+test.name, func(t *testing.T) {
				name := client + "/" + test.name
				held, err := operator.Lock(t.Context(), lockclient.Exclusive(name))
				if err != nil {
					t.Fatal(err)
				}
				p := startViewProgram(t, c, client, test.kind, "", name+test.more)
				ended := awaitWaiter(t, name, "")
				proc.PostJSON(c.Nodes[0].URL, "/v1/leases/"+ended+"/force-release", m{"reason": "bad commit"}).
					RequireStatus(t, http.StatusOK)
				want := "forced"
				if test.kind == "leader" {
					awaitWaiter(t, name, ended)
					want = "leads"
				}
				if err := held.Unlock(); err != nil {
					t.Fatal(err)
				}
				if got := p.readLine(t); got != want {
					t.Errorf("the program printed %q, want %q", got, want)
				}
			})
		}
	}
}
