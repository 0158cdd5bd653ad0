package clustercmd_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/testing/clitest"
	"lockd/internal/testing/proc"
	"lockd/lease/leasepb"
)

// fakeCluster is a Service that records the requested changes. Its first calls fail with
// errs, one after the other.
type fakeCluster struct {
	httpapi.Service
	changes []api.Change // the states of one change in successive reads; the last is repeated

	mu     sync.Mutex
	errs   []error
	asked  []api.ChangeRequest
	resets []api.GroupReset
	keys   []string
	looks  int
	looked func(n int) // called at each read of the change, if set
	listen []string    // REST addresses of the nodes, n1 first
	dead   string      // REST address of the nodes that listen leaves out
}

func (f *fakeCluster) AccessPolicy(context.Context) (*access.Policy, error) {
	return &access.Policy{Open: true}, nil
}

func (f *fakeCluster) AccessChanged() <-chan struct{} { return nil }

func (f *fakeCluster) err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.errs) == 0 {
		return nil
	}
	err := f.errs[0]
	f.errs = f.errs[1:]
	return err
}

func (f *fakeCluster) DescribeCluster(context.Context) (api.Cluster, error) {
	c := api.Cluster{
		ID: "c1", Version: "v1.2.3", Format: 2, Node: "n1", Epoch: 5,
		Groups: []api.Group{
			{ID: 0, Leader: "n1", Replicas: []string{"n1", "n2"}, Term: 2, Applied: 7},
			{ID: 3, Replicas: []string{"n1", "n2"}, Learners: []string{"n3"}, Term: 2, Applied: 981, Namespaces: 12, Weight: 1},
		},
		Moves: []api.Move{fakeMove},
	}
	for i := range 3 {
		listen := f.dead
		if i < len(f.listen) {
			listen = f.listen[i]
		}
		c.Nodes = append(c.Nodes, api.Node{
			Name: fmt.Sprintf("n%d", i+1), Listen: listen, PeerListen: fmt.Sprintf("127.0.0.1:708%d", i+1), Up: i != 1, Role: "voter", State: api.NodeActive, Version: "v1.2." + strconv.Itoa(i),
		})
	}
	c.Nodes[2].State, c.Nodes[2].Role = api.NodeJoining, "learner"
	return c, f.err()
}

var fakeMove = api.Move{
	Number: 990, From: 1, To: 3, State: api.MoveImporting, Ranges: 12, Change: "7",
	Progress: api.Progress{Done: 3, Total: 14, Unit: api.NamespaceUnits},
}

func (f *fakeCluster) ListMoves(context.Context) ([]api.Move, error) {
	return []api.Move{fakeMove}, f.err()
}

func (f *fakeCluster) QueueChange(_ context.Context, req api.ChangeRequest, key *leasepb.IdempotencyKey) (string, error) {
	f.mu.Lock()
	f.asked = append(f.asked, req)
	f.keys = append(f.keys, string(key.GetHash()))
	f.mu.Unlock()
	return "7", f.err()
}

func (f *fakeCluster) ResetGroup(_ context.Context, req api.GroupReset, _ *leasepb.IdempotencyKey) (string, error) {
	f.mu.Lock()
	f.resets = append(f.resets, req)
	f.mu.Unlock()
	return "7", f.err()
}

func (f *fakeCluster) PlanChange(_ context.Context, req api.ChangeRequest) (api.Plan, error) {
	if req.Kind == api.UndrainNode {
		return api.Plan{}, f.err()
	}
	var large []api.LargeNamespace
	if req.Kind == api.RemoveGroup {
		large = []api.LargeNamespace{
			{Namespace: "orders", Group: 7, Records: 800_000, Bytes: 292 << 20}, {Group: 7, Records: 200_000},
		}
	}
	return api.Plan{
		LargeNamespaces: large,
		Epoch:           5, Namespaces: api.NamespaceCounts{Moved: 30, Total: 120},
		Moves:    []api.PlannedMove{{From: 1, To: 3, Namespaces: 30}},
		Replicas: []api.PlannedReplica{{Group: 3, Node: "n1", Action: api.AddReplica}, {Group: 3, Node: "n2", Action: api.RemoveReplica}},
		Leaders:  []api.PlannedLeader{{Group: 2, From: "n1", To: "n2"}},
	}, f.err()
}

func (f *fakeCluster) ReadChange(_ context.Context, id string) (api.Change, error) {
	if id != "7" {
		return api.Change{}, &api.NotFoundError{Reason: "there is no change " + id}
	}
	f.mu.Lock()
	f.looks++
	n := f.looks
	f.mu.Unlock()
	if f.looked != nil {
		f.looked(n)
	}
	return f.changes[min(n, len(f.changes))-1], f.err()
}

func (f *fakeCluster) ListChanges(context.Context) ([]api.Change, error) {
	return f.changes, f.err()
}

func (f *fakeCluster) CancelChange(ctx context.Context, id string) (api.Change, error) {
	if err := f.err(); err != nil {
		return api.Change{}, err
	}
	v, err := f.ReadChange(ctx, id)
	v.State = api.ChangeCancelled
	return v, err
}

func (f *fakeCluster) TransferLeadership(_ context.Context, group uint64, node string) error {
	if group != 2 || node != "n3" {
		return &api.RefusedError{Code: api.CannotLead, Detail: node + " has no replica of the group"}
	}
	return f.err()
}

// changesOf returns the successive states of a change that ends in the state end.
func changesOf(req api.ChangeRequest, end api.ChangeState, detail string) []api.Change {
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	queued := api.Change{
		ID: "7", Kind: req.Kind, Node: req.Node, Group: req.Group, Add: req.Add, Force: &req.Force,
		State: api.ChangeQueued, Progress: api.Progress{Unit: api.ReplicaUnits},
	}
	running := queued
	running.State, running.StartedAt, running.Detail = api.ChangeRunning, api.Time{Time: began}, "n4 catches up with group 2"
	running.Progress.Done, running.Progress.Total = 3, 8
	ended := running
	ended.State, ended.Detail, ended.FinishedAt = end, detail, api.Time{Time: began.Add(12 * time.Second)}
	return []api.Change{queued, running, ended}
}

var removal = api.ChangeRequest{Kind: api.RemoveNode, Node: "n3"}

// newCluster runs the REST API of a node.
func newCluster(t *testing.T, f *fakeCluster) *httptest.Server {
	f.dead = cmp.Or(f.dead, proc.RefusingAddress(t))
	server := httptest.NewServer(httpapi.New(httpapi.Config{ClusterID: func() string { return "c1" }}, f).Handler())
	t.Cleanup(server.Close)
	return server
}

// serveCluster also sets LOCKD_ADDR to the address of the node.
func serveCluster(t *testing.T, f *fakeCluster) *httptest.Server {
	t.Helper()
	server := newCluster(t, f)
	t.Setenv("LOCKD_ADDR", server.Listener.Addr().String())
	return server
}

func TestClusterShows(t *testing.T) {
	// These commands only print the addresses.
	serveCluster(t, &fakeCluster{changes: changesOf(removal, api.ChangeDone, ""), dead: "127.0.0.1:0"})
	for line, want := range map[string][]string{
		"cluster": {
			"cluster c1, data format 2, as seen by n1\n",
			"NODE  UP   STATE    ROLE     REPLICAS  LEADS  VERSION  REST         PEER\n",
			"n1    yes  active   voter    2         1      v1.2.0   127.0.0.1:0  127.0.0.1:7081\n",
			"n2    NO   active   voter    2         0      v1.2.1   127.0.0.1:0  127.0.0.1:7082\n",
			"n3    yes  joining  learner  0         0      v1.2.2   127.0.0.1:0  127.0.0.1:7083\n",
			"GROUP       LEADER      REPLICAS  LEARNERS  NAMESPACES  APPLIED\n",
			"0 (system)  n1          n1,n2     -         -           7\n",
			"3           none known  n1,n2     n3        12          981\n",
			"990   1     3   importing  12      3 of 14 namespaces  7\n",
		},
		"cluster groups":         {"3           none known  n1,n2     n3        12          981\n"},
		"cluster moves":          {"MOVE  FROM  TO  STATE      RANGES  PROGRESS            CHANGE\n990   1     3   importing  12      3 of 14 namespaces  7\n"},
		"cluster changes":        {"CHANGE  WHAT       STATE    PROGRESS", "7       remove n3  running  3 of 8 replicas", "12s   -\n"},
		"cluster changes 7":      {"7       remove n3  "},
		"cluster leader 2 n3":    {"n3 leads group 2\n"},
		"cluster cancel 7":       {"remove n3: cancelled\n"},
		"cluster add":            {"lockd serve --name NAME --data-dir DIR --listen HOST:8080 --peer-listen HOST:7080 --join 127.0.0.1:7081,127.0.0.1:7083\n"},
		"cluster add n4":         {"lockd serve --name n4 "},
		"cluster --output=table": {"cluster c1"},
	} {
		t.Run(line, func(t *testing.T) {
			status, stdout, stderr := lockd(t, strings.Fields(line)...)
			if status != cli.ExitOK || stderr != "" {
				t.Errorf("status %d, %s", status, stderr)
			}
			wantText(t, "stdout", stdout, want...)
		})
	}
}

func TestClusterShowsNothing(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("{}")) }))
	defer server.Close()
	t.Setenv("LOCKD_ADDR", server.URL+"/")
	for verb, want := range map[string]string{"moves": "nothing moves\n", "changes": "no changes are known\n"} {
		if status, stdout, stderr := lockd(t, "cluster", verb); status != cli.ExitOK || stdout != want {
			t.Errorf("%s: status %d, %q, %q", verb, status, stdout, stderr)
		}
	}
}

// With --output json, the command prints the complete response.
func TestClusterAnswersPrograms(t *testing.T) {
	f := &fakeCluster{changes: changesOf(removal, api.ChangeDone, "")}
	serveCluster(t, f)
	for line, want := range map[string]string{
		"status":                `"weight": 1`,
		"groups":                `"term": 2`,
		"moves":                 `"ranges": 12`,
		"changes":               `"change": "7"`,
		"changes 7":             `"kind": "remove_node"`,
		"leader 2 n3":           `"leader": "n3"`,
		"cancel 7":              `"state": "cancelled"`,
		"add":                   `"127.0.0.1:7083"`,
		"drain n3 --dry-run":    `"total": 120`,
		"remove n3 --wait":      `"state": "done"`,
		"drain n3 --wait=false": `"change": "7"`,
		"wait 7":                `"finished_at": "2026-01-02T03:04:17.000Z"`,
	} {
		t.Run(line, func(t *testing.T) {
			status, stdout, stderr := lockd(t, append([]string{"cluster"}, append(strings.Fields(line), "--output", "json")...)...)
			if status != cli.ExitOK || !json.Valid([]byte(stdout)) {
				t.Errorf("status %d, %s\n%s", status, stdout, stderr)
			}
			wantText(t, "stdout", stdout, want)
		})
	}
}

// The plan takes the replica of group 3 off n2, and that of the system group does not count.
func TestDrainPlanCountsOnlyDataGroupsThatStay(t *testing.T) {
	serveCluster(t, new(fakeCluster))
	for node, stays := range map[string]bool{"n1": true, "n2": false} {
		out := mustRun(t, "cluster", "drain", node, "--dry-run")
		if strings.Contains(out, "1 of the data groups on "+node+" would stay") != stays {
			t.Errorf("%s:\n%s", node, out)
		}
	}
}

func TestClusterRequestsChanges(t *testing.T) {
	for line, want := range map[string]api.ChangeRequest{
		"remove n3":               removal,
		"remove --force n3":       {Kind: api.RemoveNode, Node: "n3", Force: true},
		"drain n3":                {Kind: api.DrainNode, Node: "n3"},
		"drain n3 --undo":         {Kind: api.UndrainNode, Node: "n3"},
		"groups add 4":            {Kind: api.AddGroups, Add: 4},
		"groups remove 7":         {Kind: api.RemoveGroup, Group: 7},
		"groups add 4 --force":    {Kind: api.AddGroups, Add: 4, Force: true},
		"groups remove 7 --force": {Kind: api.RemoveGroup, Group: 7, Force: true},
	} {
		t.Run(line, func(t *testing.T) {
			f := new(fakeCluster)
			serveCluster(t, f)
			args := append([]string{"cluster"}, strings.Fields(line)...)
			status, stdout, stderr := lockd(t, append(args, "--wait=false")...)
			if status != cli.ExitOK || stdout != "change 7\n" || !slices.Equal(f.asked, []api.ChangeRequest{want}) || f.keys[0] == "" {
				t.Errorf("status %d, %q, %q, asked for %+v with the key %q", status, stdout, stderr, f.asked, f.keys)
			}
			status, stdout, stderr = lockd(t, append(args, "--dry-run")...)
			if status != cli.ExitOK || len(f.asked) != 1 {
				t.Errorf("dry run: status %d, %q, asked for %+v", status, stderr, f.asked)
			}
			plan := "30 of 120 namespaces would move\n\nFROM  TO  NAMESPACES\n1     3   30\n\n" +
				"GROUP  REPLICA  NODE\n3      add      n1\n3      remove   n2\n\nGROUP  LEADER  NEXT\n2      n1      n2\n"
			if want.Kind == api.UndrainNode {
				plan = "nothing would move\n"
			}
			if want.Kind == api.DrainNode {
				plan += "\n1 of the data groups on n3 would stay, because no other node can take them\n"
			}
			if want.Kind == api.RemoveGroup {
				plan += "\nLARGE-NAMESPACE  GROUP  LOCKS+LEASES  SIZE\n" +
					"orders           7      800000        292.0MiB\n(hidden)         7      200000        -\n" +
					"\nThe change needs --force: holders in these namespaces can lose their locks during the move.\n"
			}
			if stdout != plan {
				t.Errorf("plan:\n%s\nwant:\n%s", stdout, plan)
			}
		})
	}
}

func TestClusterWaitsForChanges(t *testing.T) {
	steps := "remove n3: queued\nremove n3: running, 3 of 8 replicas: n4 catches up with group 2\n"
	for name, tt := range map[string]struct {
		changes        []api.Change
		status         int
		stdout, stderr string
	}{
		"done":                {changes: changesOf(removal, api.ChangeDone, ""), stdout: "remove n3: done after 12s\n", stderr: steps},
		"done, with a detail": {changes: changesOf(removal, api.ChangeDone, "n3 is\nout\x1b[2J"), stdout: "remove n3: done after 12s: n3 is out [2J\n", stderr: steps},
		"failed": {changes: changesOf(removal, api.ChangeFailed, "n4 went away"), status: cli.ExitFailed,
			stderr: steps + "lockd cluster VERB: remove n3: failed after 12s: n4 went away (change 7)\n"},
		"cancelled": {changes: changesOf(removal, api.ChangeCancelled, ""), status: cli.ExitFailed,
			stderr: steps + "lockd cluster VERB: remove n3: cancelled after 12s (change 7)\n"},
	} {
		for _, line := range []string{"remove n3", "wait 7"} {
			t.Run(name+", "+line, func(t *testing.T) {
				t.Parallel()
				server := newCluster(t, &fakeCluster{changes: tt.changes})
				args := append([]string{"cluster"}, strings.Fields(line)...)
				status, stdout, stderr := lockd(t, append(args, "--addr", server.URL)...)
				if status != tt.status || stdout != tt.stdout || stderr != strings.ReplaceAll(tt.stderr, "VERB", args[1]) {
					t.Errorf("status %d\n%s\n%s", status, stdout, stderr)
				}
			})
		}
	}
}

// Ctrl-C ends the wait, but not the change.
func TestClusterStopsWaiting(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	f := &fakeCluster{changes: changesOf(removal, api.ChangeRunning, "")[:2], looked: func(n int) {
		if n == 2 {
			cancel()
		}
	}}
	serveCluster(t, f)
	var stdout, stderr bytes.Buffer
	status := clitest.Prepare(t, "cluster", "remove", "n3")(ctx, &stdout, &stderr)
	if status != cli.ExitFailed || stdout.String() != "" {
		t.Errorf("status %d, %s", status, &stdout)
	}
	wantText(t, "stderr", stderr.String(), `change 7 continues; "lockd cluster wait 7" waits for it again, "lockd cluster cancel 7" cancels it`)
	if !slices.Equal(f.asked, []api.ChangeRequest{removal}) {
		t.Errorf("asked for %+v", f.asked)
	}

	// If the command is interrupted before the response, the outcome is unknown.
	unanswered, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		interrupt()
		<-r.Context().Done()
	}))
	defer server.Close()
	stderr.Reset()
	remove := clitest.Prepare(t, "cluster", "remove", "n3", "--wait=false", "--addr", server.URL)
	status = remove(unanswered, &stdout, &stderr)
	if status != cli.ExitFailed {
		t.Errorf("status %d", status)
	}
	wantText(t, "stderr", stderr.String(), "stopped before a response arrived\n", "the request may have taken effect")
}

// If a node is down, has no leader or loses the response, the command repeats the request
// with the same key.
func TestClusterTriesOneNodeAfterTheOther(t *testing.T) {
	f := &fakeCluster{errs: []error{&api.UnavailableError{RetryAfter: time.Millisecond, Reason: "no leader"}, api.ErrOutcomeUnknown}}
	alive := serveCluster(t, f)
	dead := proc.RefusingAddress(t)
	cut := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		forwarded, err := http.NewRequest(r.Method, alive.URL+r.URL.Path, r.Body)
		if err != nil {
			t.Error(err)
		}
		forwarded.Header = r.Header
		resp, err := http.DefaultClient.Do(forwarded)
		if err != nil {
			t.Error(err)
		} else {
			resp.Body.Close()
		}
		panic(http.ErrAbortHandler)
	}))
	defer cut.Close()
	t.Setenv("LOCKD_ADDR", dead+", "+cut.URL+","+alive.URL)
	status, stdout, stderr := lockd(t, "cluster", "groups", "add", "4", "--wait=false")
	if status != cli.ExitOK || stdout != "change 7\n" {
		t.Errorf("status %d, %q, %q", status, stdout, stderr)
	}
	want := api.ChangeRequest{Kind: api.AddGroups, Add: 4}
	if len(f.asked) < 3 || f.asked[0] != want || f.keys[0] == "" || slices.ContainsFunc(f.keys, func(k string) bool { return k != f.keys[0] }) {
		t.Errorf("asked for %+v with the keys %q", f.asked, f.keys)
	}
}

// A node can be removed by a request to that node. The other nodes then show the
// progress.
func TestClusterFollowsAChangeThroughRemainingNodes(t *testing.T) {
	f := &fakeCluster{changes: changesOf(removal, api.ChangeDone, "")}
	stays := serveCluster(t, f)
	goes := serveCluster(t, f)
	f.listen = []string{goes.Listener.Addr().String(), stays.Listener.Addr().String()}
	f.looked = func(n int) {
		if n == 1 {
			goes.Listener.Close()
			go goes.CloseClientConnections()
		}
	}
	if status, stdout, stderr := lockd(t, "cluster", "remove", "n3"); status != cli.ExitOK || stdout != "remove n3: done after 12s\n" {
		t.Errorf("status %d, %q, %q", status, stdout, stderr)
	}
}

func TestClusterReportsErrors(t *testing.T) {
	refused := &api.RefusedError{Code: api.WouldLoseQuorum, Detail: "group 2 has 2 of 3 replicas up; removing n3 leaves 1 of 3, and 2 are needed"}
	f := new(fakeCluster)
	serveCluster(t, f)
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte("<html>")) }))
	defer page.Close()
	for name, tt := range map[string]struct {
		line   string
		err    error
		status int
		want   string
	}{
		"refused":                    {"remove n3 --wait=false", refused, cli.ExitFailed, "lockd cluster remove: " + refused.Detail + "\n"},
		"refused, planned":           {"remove n3 --dry-run", refused, cli.ExitFailed, refused.Detail},
		"no such change":             {"wait 9", nil, cli.ExitFailed, "lockd cluster wait: there is no change 9\n"},
		"a leader without a replica": {"leader 1 n3", nil, cli.ExitFailed, "n3 has no replica of the group"},
		"not cancelled":              {"cancel 7", &api.RefusedError{Code: api.NotCancellable, Detail: "it is done"}, cli.ExitFailed, "it is done"},
		"an internal error":          {"status", errors.New("x"), cli.ExitFailed, "fault of the service"},
		"an invalid node name":       {"drain n/3 --wait=false", nil, cli.ExitFailed, "node must begin with"},
		"a name in use":              {"add n2", nil, cli.ExitFailed, "n2 is a node of this cluster already, at 127.0.0.1:7082"},
		"an invalid name":            {"add -- -n", nil, cli.ExitUsage, `"-n" is not a name`},
		"no server":                  {"status --addr " + f.dead + "," + proc.RefusingAddress(t), nil, cli.ExitFailed, f.dead + ": dial tcp"},
		"another server":             {"status --addr " + other.URL, nil, cli.ExitFailed, "404 Not Found: 404 page not found"},
		"a web page":                 {"status --addr " + page.URL, nil, cli.ExitFailed, "not that of a lockd node"},
		"nowhere":                    {"status --addr=", nil, cli.ExitUsage, "name at least one address"},
		"no verb":                    {"remvoe n3", nil, cli.ExitUsage, "unknown command remvoe; the nearest known is lockd cluster remove"},
		"no node":                    {"remove", nil, cli.ExitUsage, "usage: lockd cluster remove NODE"},
		"two nodes":                  {"remove n2 n3", nil, cli.ExitUsage, "usage: lockd cluster remove NODE"},
		"groups without a verb":      {"groups 4", nil, cli.ExitUsage, "unknown command 4\n"},
		"no number":                  {"groups add four", nil, cli.ExitUsage, `"four" is not a number`},
		"no group":                   {"groups remove n3", nil, cli.ExitUsage, "lockd cluster groups shows them"},
		"a leader of no group":       {"leader n3 2", nil, cli.ExitUsage, `"n3" is not the number of a group`},
		"a flag of another verb":     {"drain n3 --force", nil, cli.ExitUsage, "unknown flag --force"},
		"an unknown output format":   {"status --output xml", nil, cli.ExitUsage, `"xml" is neither`},
		"the hint at the help":       {"status --output xml", nil, cli.ExitUsage, `"lockd cluster status --help" shows the commands and flags.`},
	} {
		t.Run(name, func(t *testing.T) {
			f.mu.Lock()
			f.errs = nil
			if tt.err != nil {
				f.errs = []error{tt.err}
			}
			f.mu.Unlock()
			status, stdout, stderr := lockd(t, append([]string{"cluster"}, strings.Fields(tt.line)...)...)
			if status != tt.status || stdout != "" {
				t.Errorf("status %d, %s", status, stdout)
			}
			wantText(t, "stderr", stderr, tt.want)
		})
	}
}
