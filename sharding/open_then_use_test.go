package sharding

import (
	"context"
	"io"
	"iter"
	"reflect"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus/storage/memstore"
	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// sampleArguments returns a plausible value for each type of parameter whose zero value would be refused early.
func sampleArguments(ctx context.Context) map[reflect.Type]reflect.Value {
	id := lease.NewID("jobs", [12]byte{1})
	create := &leasepb.CreateLease{Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 60_000}}
	samples := map[reflect.Type]reflect.Value{reflect.TypeFor[context.Context](): reflect.ValueOf(ctx)}
	for _, v := range []any{
		"c1", 10, time.Minute, id, []lease.ID{id},
		&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: create}},
		&leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)},
		access.Change{EndedToken: "unknown"},
		&access.Declaration{},
		api.ChangeRequest{Kind: api.RemoveNode, Node: "n9"},
		api.GroupReset{Group: 1, Lost: []string{"n9"}},
		api.LockRead{Namespace: "jobs", Lock: "a", Stale: true},
		api.LocksPage{Namespace: "jobs", Limit: 10},
		api.EventsRead{Namespace: "jobs", IdleInterval: time.Millisecond},
	} {
		samples[reflect.TypeOf(v)] = reflect.ValueOf(v)
	}
	return samples
}

// callMethod calls a method of a node with sample arguments, and uses the functions among its results.
func callMethod(ctx context.Context, t *testing.T, n *Node, name string) {
	defer func() {
		if cause := recover(); cause != nil {
			t.Errorf("panic: %v", cause)
		}
	}()
	method, samples := reflect.ValueOf(n).MethodByName(name), sampleArguments(ctx)
	var args []reflect.Value
	for parameter := range method.Type().Ins() {
		arg, ok := samples[parameter]
		if !ok {
			arg = reflect.Zero(parameter)
		}
		args = append(args, arg)
	}
	for _, result := range method.Call(args) {
		if result.Kind() != reflect.Func || result.IsNil() {
			continue
		}
		switch use := result.Interface().(type) {
		case iter.Seq2[*leasepb.Event, bool]:
			use(func(*leasepb.Event, bool) bool { return false })
		case func(io.Writer) error:
			t.Log("writing the backup:", use(io.Discard))
		default:
			t.Errorf("cannot use a %T", use)
		}
	}
}

func openMember(t *testing.T, others ...routing.Member) *Node {
	t.Helper()
	c := testConfig(t, "n1", listen(t), memstore.New())
	c.Cluster.InitialMembers = append([]routing.Member{{Name: "n1", PeerAddr: c.Hello.PeerListen}}, others...)
	n, err := Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// The only other member never starts, so the node stays as it is right after Open: without a topology.
func TestNoMethodPanicsWithoutATopology(t *testing.T) {
	for method := range reflect.TypeFor[*Node]().Methods() {
		runInBubble(t, method.Name, func(t *testing.T) {
			silent := listen(t)
			n := openMember(t, routing.Member{Name: "n2", PeerAddr: silent.Addr().String()})
			defer silent.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			callMethod(ctx, t, n, method.Name)
		})
	}
}

func TestMethodWaitsForTheFirstTopology(t *testing.T) {
	inBubble(t, testMethodWaitsForTheFirstTopology)
}

func testMethodWaitsForTheFirstTopology(t *testing.T) {
	n := openMember(t)
	location, err := n.LocateNamespace(t.Context(), "jobs")
	if err != nil || location.Group == 0 {
		t.Errorf("got %+v, %v", location, err)
	}
}
