package lease

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"lockd/lease/leasepb"
)

func listOf(namespaces ...string) namespaceList { return namespaceList{}.withNumber(1, namespaces...) }

// Snapshots share lists with the state, so no version of a list may ever change.
func TestNamespaceListKeepsAllVersions(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	lists, models := []namespaceList{{}}, []map[string]uint64{{}}
	for i := range 1000 {
		from := max(0, i-random.IntN(2))
		list, model := lists[from], maps.Clone(models[from])
		name, number := fmt.Sprint(random.IntN(100)), random.Uint64N(10)
		if random.IntN(3) == 0 {
			list = list.without(name)
			delete(model, name)
		} else {
			list = list.withNumber(number, name)
			model[name] = max(model[name], number)
		}
		lists, models = append(lists, list), append(models, model)
	}
	for i, list := range lists {
		if want := slices.Sorted(maps.Keys(models[i])); !slices.Equal(list.names(), want) || list.len() != len(want) {
			t.Fatalf("version %d has %v, want %v", i, list.names(), want)
		}
		for name, number := range models[i] {
			if !list.isOpenUnder(name, number) {
				t.Fatalf("version %d does not have %s under %d", i, name, number)
			}
		}
	}
}

func TestUnsortedNamespacesAreCorrupt(t *testing.T) {
	for _, names := range [][]string{{"b", "a"}, {"a", "a"}} {
		writer := &snapshotCodec{format: Format}
		writer.codeList(&[]remoteNamespace{{namespace: names[0]}, {namespace: names[1]}}, (*remoteNamespace).code)
		reader := &snapshotCodec{format: Format, isReading: true, fields: writer.fields, sharedTexts: map[string]string{}}
		new(namespaceList).code(reader, (*remoteNamespace).code)
		if reader.err == nil {
			t.Errorf("%q were read without an error", names)
		}
	}
}

// withManyNamespaces returns a group in which lease 0 is at home and lists many namespaces.
func withManyNamespaces(count int) (*State, []string) {
	s := atHome()
	var names []string
	for n := range count {
		names = append(names, fmt.Sprint("far", n))
		s.listNamespace(s.mustMutableLease(numberedLease(0)), names[n], 1)
	}
	return s, names
}

// Allocated bytes stand for work here: unlike time, they do not depend on the machine's load.
func TestWorkForANamespaceHardlyGrowsWithTheList(t *testing.T) {
	id := numberedLease(0)
	for name, work := range map[string]func(s *State, namespace string){
		"unlist": func(s *State, namespace string) {
			report := &leasepb.EmptyRemoteLease{Lease: id[:], Namespace: namespace, DecisionNumber: 1}
			remoteLeasesEmpty{&leasepb.RemoteLeasesEmpty{Leases: []*leasepb.EmptyRemoteLease{report}}}.apply(s)
		},
		"acknowledge a Drop": func(s *State, namespace string) {
			endLease{&leasepb.EndLease{Lease: id[:]}}.apply(s)
			released := []*leasepb.Grant{{Lease: id[:], Namespace: namespace, Lock: "x"}}
			ack := &leasepb.RemoteLeaseDroppedAck{Lease: id[:], Namespace: namespace, Released: released}
			remoteLeasesDropped{&leasepb.RemoteLeasesDropped{Acks: []*leasepb.RemoteLeaseDroppedAck{ack}}}.apply(s)
		},
	} {
		bytesEach := func(count int) uint64 {
			s, names := withManyNamespaces(count)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for _, namespace := range names {
				s.runAsEntry(func() { work(s, namespace) })
			}
			runtime.ReadMemStats(&after)
			if left := s.derived.remoteNamespaces.Len() + s.endedLeases.Len(); left > 0 {
				t.Fatalf("%s: %d records are left", name, left)
			}
			return (after.TotalAlloc - before.TotalAlloc) / uint64(count)
		}
		if few, many := bytesEach(200), bytesEach(4000); many > 3*few {
			t.Errorf("%s: %d bytes for each of 4000 namespaces, %d for each of 200", name, many, few)
		}
	}
}

func TestOneEntryEndsOneLeaseWithManyNamespaces(t *testing.T) {
	s, names := withManyNamespaces(defaultRecordBudget)
	first, second := numberedLease(0), numberedLease(1)
	l := s.createLease(second, s.leaseRecord(first).homeNamespace, &leasepb.NewLease{TtlMs: 1000})
	s.startLeaseTTL(l)
	for _, namespace := range names {
		s.listNamespace(l, namespace, 1)
	}
	both := &leasepb.Command_Expire{Expire: &leasepb.Expire{Leases: [][]byte{first[:], second[:]}}}
	o := s.Apply(1, 1, &leasepb.Command{Format: Format, Term: 1, Op: both})
	if !slices.Equal(o.EndedLeases, []ID{first}) || s.liveLease(second) != nil {
		t.Fatalf("the first entry begins the Drops of %v, and the second lease is %v", o.EndedLeases, s.liveLease(second))
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
	if o := s.Apply(1, 1, proceedCommand()); !slices.Equal(o.EndedLeases, []ID{second}) {
		t.Fatalf("the next entry begins the Drops of %v", o.EndedLeases)
	}
	if drops := s.DropCommands(second); len(drops) != len(names) {
		t.Errorf("%d Drops, want %d", len(drops), len(names))
	}
}

func TestRepeatedDropAckDoesNotHideTheNext(t *testing.T) {
	id := numberedLease(0)
	s, names := withManyNamespaces(2)
	s.runAsEntry(func() { endLease{&leasepb.EndLease{Lease: id[:]}}.apply(s) })
	if s.endedLease(id) == nil {
		t.Fatal("the lease awaits no acknowledgements")
	}
	var acks []*leasepb.RemoteLeaseDroppedAck
	for _, namespace := range []string{names[0], names[0], names[1]} {
		acks = append(acks, &leasepb.RemoteLeaseDroppedAck{Lease: id[:], Namespace: namespace})
	}
	s.runAsEntry(func() { remoteLeasesDropped{&leasepb.RemoteLeasesDropped{Acks: acks}}.apply(s) })
	if e := s.endedLease(id); e != nil {
		t.Errorf("the lease still awaits %d acknowledgements", e.unacknowledged.len())
	}
}
