package founding

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

var peerCall = &Call{Name: "n1", Cluster: "NEW", CallerName: "n2", CallerCluster: "OLD", CallerAddr: "n2:7080"}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// createGroup gives a store the data of a cluster.
func createGroup(t *testing.T, store storage.Store) {
	must(t, store.Write([]storage.GroupWrite{{Group: 0, HardState: raftpb.HardState{Term: 1}}}, true))
}

// start does what a process without peers does. exit waits for its end.
func start(t *testing.T, store storage.Store, listenFor time.Duration, isAlone bool) (g *Guard, exit func()) {
	must(t, Begin(store, listenFor))
	g, err := Load(store)
	must(t, err)
	createGroup(t, store)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		if _, err := g.Watch(ctx, func() bool { return isAlone }); err != nil {
			t.Error(err)
		}
	}()
	return g, func() {
		cancel()
		synctest.Wait()
	}
}

func isStoppedByCall(t *testing.T, g *Guard) bool {
	g.NoteCall(peerCall)
	synctest.Wait()
	return g.Admit(t.Context()) != nil
}

func TestR34WhichCallsStopAFounder(t *testing.T) {
	for name, tt := range map[string]struct {
		after                          time.Duration
		isRestored, hasGrown, restarts bool
		wantStop                       bool
	}{
		"while it listens":       {wantStop: true},
		"within the window":      {after: 9 * time.Minute, wantStop: true},
		"after an early restart": {after: 9 * time.Minute, restarts: true, wantStop: true},
		"after the window":       {after: 11 * time.Minute},
		"after a late restart":   {after: 11 * time.Minute, restarts: true},
		"after a restore":        {isRestored: true},
		"with a second member":   {after: time.Minute, hasGrown: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memstore.New()
				if tt.isRestored {
					createGroup(t, store)
				}
				g, exit := start(t, store, time.Second, !tt.hasGrown)
				time.Sleep(tt.after)
				if tt.restarts {
					exit()
					g, _ = start(t, store, time.Second, true)
				}
				if got := isStoppedByCall(t, g); got != tt.wantStop {
					t.Errorf("stopped: %v, want %v", got, tt.wantStop)
				}
			})
		})
	}
}

func TestRequestsWaitUntilTheFounderHasListenedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New()
		_, exit := start(t, store, time.Second, true)
		exit()
		for _, want := range []time.Duration{time.Second, 0} {
			g, exit := start(t, store, time.Second, true)
			began := time.Now()
			must(t, g.Admit(t.Context()))
			if got := time.Since(began); got != want {
				t.Errorf("waited for %v, want %v", got, want)
			}
			exit()
		}
		slow, _ := start(t, memstore.New(), time.Minute, true)
		if err := slow.Admit(t.Context()); err != errListening {
			t.Errorf("a request that cannot wait so long gets %v", err)
		}
	})
}

func TestStopLastsUntilItsClusterIsConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New()
		g, exit := start(t, store, 0, true)
		if !isStoppedByCall(t, g) {
			t.Fatal("not stopped")
		}
		exit()
		time.Sleep(time.Hour)
		for _, other := range []string{"", "OLD"} {
			if err := Confirm(store, other); (err != nil) != (other != "") {
				t.Errorf("confirm %q: %v", other, err)
			}
			if g, _ := start(t, store, 0, true); !strings.HasSuffix(g.Refusal(), "--confirm-new-cluster NEW") {
				t.Errorf("after confirming %q: %q", other, g.Refusal())
			}
		}
		must(t, Confirm(store, "new"))
		if g, _ := start(t, store, 0, true); isStoppedByCall(t, g) {
			t.Error("a confirmed cluster has stopped")
		}
	})
}

func TestAdviceFitsTheCall(t *testing.T) {
	secured := &Call{Name: "n1", Cluster: "NEW", CallerCluster: "OLD", Source: "10.0.0.2:50000"}
	for call, wanted := range map[*Call][]string{
		peerCall: {`node "n2" of cluster "OLD"`, `--join "n2:7080"`},
		secured:  {`a node at 10.0.0.2:50000 of cluster "OLD"`, "lockd access invite"},
	} {
		for _, want := range append(wanted, "lockd cluster remove n1 --force", "--confirm-new-cluster NEW") {
			if got := call.advice(); !strings.Contains(got, want) {
				t.Errorf("%q lacks %q", got, want)
			}
		}
	}
}
