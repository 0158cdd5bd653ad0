package lifetime

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// hangLimit bounds each wait for a condition. It only guards against hanging.
const hangLimit = 2 * time.Minute

// recoveryLimit is how soon after a flood the cluster must serve again. No overload may outlive its cause.
const recoveryLimit = 30 * time.Second

// world is a cluster with its proxies and its users. Faults run in the goroutine of the test.
type world struct {
	t    *testing.T
	seed uint64
	rng  *rand.Rand // for the goroutine of the test
	dir  string     // logs, backups and the history; kept after a failure
	log  *log.Logger

	ctx        context.Context // cancelled at the end of the run
	cancel     context.CancelFunc
	background sync.WaitGroup

	cluster      *cluster
	stranger     *proc.Node // a cluster of its own, of the current version
	haproxy      haproxyRoutes
	nginx        route
	nginxProcess *os.Process
	relay        *relay
	backups      []string // paths, the oldest first

	locks        []string
	users        []user
	batchingUser user // one of users, behind the relay
	history      history

	patientUsers []patientUser
	bystanders   []*bystander
	ledger       ledger
}

// newWorld starts a cluster of an earlier release, and users that contend for its locks until the
// end of the test.
func newWorld(t *testing.T, seed uint64, release string) *world {
	isolateEnvironment(t)
	ctx, cancel := context.WithCancel(context.Background())
	w := &world{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), ctx: ctx, cancel: cancel}
	w.history.lastGrant = make(map[string]time.Duration)
	w.ledger.excused = make(map[excuse]int)
	t.Cleanup(cancel)
	w.createDir()
	w.cluster = startCluster(w, release)
	single := proc.Options{NodeCount: 1, NodeArgs: []string{"--groups", "1"}}
	w.stranger = proc.NewCluster(quietT{t, w.log}, single).Nodes[0]
	w.cluster.start(w.stranger)
	w.chooseLockNames()
	users := w.createUsers()

	t.Cleanup(w.stopUsers) // runs before the servers are stopped
	w.background.Go(func() { w.history.stalls.run(ctx) })
	for _, u := range users {
		w.addUser(u)
	}
	return w
}

func (w *world) stopUsers() {
	w.cancel()
	w.background.Wait()
}

// addUser lets a user contend until the end of the test.
func (w *world) addUser(u user) {
	w.users = append(w.users, u)
	rng := rand.New(rand.NewPCG(w.seed, uint64(len(w.users))))
	w.background.Go(func() { w.contend(u, rng) })
}

// isolateEnvironment removes the variables that would send clients to other servers, or give them
// the credentials of whoever runs the test.
func isolateEnvironment(t *testing.T) {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		upper := strings.ToUpper(name)
		if strings.HasPrefix(upper, "LOCKD_") || strings.HasPrefix(upper, "CONSUL_") || upper == "HTTP_PROXY" {
			t.Setenv(name, "") // restores the value after the test
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// chooseLockNames finds one lock in each group, besides that of Consul's clients.
func (w *world) chooseLockNames() {
	w.locks = []string{consulLock}
	var groups []uint64
	for i := 0; len(groups) < groupCount; i++ {
		lock := fmt.Sprintf("jobs%d/lock", i)
		if group := w.cluster.locate(lock).Group; !slices.Contains(groups, group) {
			groups, w.locks = append(groups, group), append(w.locks, lock)
		}
	}
}

// createUsers starts the proxies, and creates users of each kind on several routes.
func (w *world) createUsers() []user {
	direct := route{"direct", w.cluster.addrs(restPort)}
	w.haproxy = w.startHAProxy()
	haproxy := w.haproxy.rest
	w.nginx, w.nginxProcess = w.startNginx()
	w.relay = w.startRelay()
	program := func(c adapter.Client, r route) user { return w.startProgram(c, r).user() }
	return []user{
		program(adapter.Go, direct), program(adapter.Go, w.nginx), program(adapter.Go, w.relay.route),
		program(adapter.Python, haproxy), program(adapter.Python, w.nginx), program(adapter.Python, w.relay.route),
		program(adapter.Asyncio, direct), program(adapter.Asyncio, w.relay.route),
		program(adapter.JavaScript, direct), program(adapter.JavaScript, w.relay.route),
		program(adapter.Java, direct), program(adapter.Java, w.relay.route),
		program(adapter.Run, haproxy), program(adapter.Run, w.relay.route), program(adapter.Hold, w.relay.route),
		w.consulUser(route{"direct", w.cluster.addrs(consulPort)}), w.consulUser(w.haproxy.consul),
		w.newLeaseHolder(haproxy, w.locks[1]).user(), w.newLeaseHolder(w.relay.route, w.locks[2]).user(),
	}
}

func (w *world) createDir() {
	dir, err := os.MkdirTemp("", "lockd-lifetime-")
	if err != nil {
		w.t.Fatal(err)
	}
	w.dir = dir
	w.t.Logf("logs are in %s", dir)
	w.t.Cleanup(func() {
		if w.t.Failed() {
			w.t.Logf("the history and the logs are kept in %s", dir)
			err = w.history.save(filepath.Join(dir, "history.jsonl"))
		} else {
			err = os.RemoveAll(dir)
		}
		if err != nil {
			w.t.Error(err)
		}
	})
	w.log = log.New(w.createLog("run.log"), "", log.Ltime|log.Lmicroseconds)
}

func (w *world) createLog(name string) *os.File {
	file, err := os.OpenFile(filepath.Join(w.dir, name), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		if err := file.Close(); err != nil {
			w.t.Error(err)
		}
	})
	return file
}

// logf writes to run.log, with the time of day as in the logs of nodes, and the time of the history.
func (w *world) logf(format string, args ...any) {
	w.log.Printf("%.3fs %s", now().Seconds(), fmt.Sprintf(format, args...))
}

// await polls a condition, and fails the test if it does not come true.
func (w *world) await(description string, condition func() bool) {
	w.t.Helper()
	for deadline := now() + hangLimit; !condition(); time.Sleep(100 * time.Millisecond) {
		if now() > deadline {
			w.t.Fatalf("not within %v: %s", hangLimit, description)
		}
	}
}

// awaitGrants waits until each of the clients, kinds of clients and locks has had a new grant.
func (w *world) awaitGrants(subjects ...string) {
	w.t.Helper()
	since := now()
	for _, subject := range subjects {
		w.await("a grant for "+subject, func() bool { return w.history.hasGrant(subject, since) })
	}
}
