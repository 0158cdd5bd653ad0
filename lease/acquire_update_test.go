package lease

import (
	"strings"
	"testing"

	"lockd/lease/leasepb"
)

func withValues(cmd *leasepb.Command, owner, value string) *leasepb.Command {
	a := cmd.GetAcquire()
	a.Owner, a.Metadata = owner, []*leasepb.MetadataPair{{Key: "k", Value: value}}
	return cmd
}

// Entries under oldFixedValues are replayed as they were answered.
func TestR28EarlierFormatRefusesNewValues(t *testing.T) {
	s, own, id := New(), ownAll(), numberedLease(1)
	own.Format = uint64(oldFixedValues)
	s.Apply(1, 1, own)
	s.Apply(2, 1, createCommand(id))
	s.Apply(3, 1, withValues(acquireCommand(id, "x", 0), "ann", "1"))
	repeat := withValues(acquireCommand(id, "x", 0), "bob", "2")
	owner := func() string { return s.Lock(repeat.GetAcquire().Locks[0].Namespace, "x").Holders[0].Owner }
	if code := s.Apply(4, 1, repeat).Result.Code; code != leasepb.Code_MODE_CONFLICT || owner() != "ann" {
		t.Errorf("in the earlier format: %v, owner %s", code, owner())
	}
	waiter := numberedLease(2)
	create := createCommand(waiter)
	create.GetCreateLease().New.Owner = "lease"
	s.Apply(4, 1, create)
	for _, c := range []struct {
		owner, value string
		want         leasepb.Code
	}{
		{"ann", "1", leasepb.Code_QUEUED},
		{"", "1", leasepb.Code_QUEUED},
		{"lease", "1", leasepb.Code_QUEUED}, // counts as left out
		{"bob", "1", leasepb.Code_MODE_CONFLICT},
		{"ann", "2", leasepb.Code_MODE_CONFLICT},
	} {
		if code := s.Apply(4, 1, withValues(acquireCommand(waiter, "x", 1000), c.owner, c.value)).Result.Code; code != c.want {
			t.Errorf("a waiting request in the earlier format, %+v: %v", c, code)
		}
	}
	repeat.Format = uint64(oldFixedValues) + 1
	if code := s.Apply(5, 1, repeat).Result.Code; code != leasepb.Code_OK || owner() != "bob" {
		t.Errorf("in the current format: %v, owner %s", code, owner())
	}
}

// A full group refuses larger values for a holder and for a waiting request, and accepts others.
func TestR28UpdatesInAFullGroup(t *testing.T) {
	s, holder, waiter := New(), numberedLease(1), numberedLease(2)
	s.Apply(1, 1, ownAll())
	number := uint64(0)
	apply := func(id ID, value string, most int64) leasepb.Code {
		number++
		cmd := withValues(acquireCommand(id, "x", 1000), "ann", value)
		cmd.MaxGroupBytes, cmd.GetAcquire().Attempt = most, &leasepb.Attempt{Boot: 1, Id: number}
		return s.Apply(1, 1, cmd).Result.Code
	}
	for _, c := range []struct {
		id       ID
		accepted leasepb.Code
	}{{holder, leasepb.Code_OK}, {waiter, leasepb.Code_QUEUED}} {
		s.Apply(1, 1, createCommand(c.id))
		apply(c.id, "four", 0)
		before := s.Stats().Bytes
		for _, step := range []struct {
			value  string
			most   int64
			want   leasepb.Code
			growth int64
		}{
			{"five!", 1, leasepb.Code_GROUP_FULL, 0},
			{"FOUR", 1, c.accepted, 0},
			{"1", 1, c.accepted, -3},
			{strings.Repeat("x", 104), 0, c.accepted, 100},
		} {
			if code, growth := apply(c.id, step.value, step.most), s.Stats().Bytes-before; code != step.want || growth != step.growth {
				t.Errorf("%q: %v and %d more bytes, want %v and %d", step.value, code, growth, step.want, step.growth)
			}
		}
	}
}

// A read must resolve an intent that will update a holder: the client may have its response already.
func TestR28ReadMeetsAnIntentThatUpdates(t *testing.T) {
	s := newScript(t)
	s.own("jobs")
	s.command("prepare 1 jobs/x f ns=far meta=1")
	s.command("finish commit 1 jobs f locks=jobs/x:1 decision=2")
	s.command("prepare 3 jobs/x f meta=2")
	_, _, met := s.state.Locks(LockListOptions{Namespace: "jobs", Limit: 1})
	if len(met) != 1 || len(s.state.Reservation("jobs", "x")) != 1 || s.state.Lock("jobs", "x").Reserved {
		t.Errorf("a list meets %v, a read %v", met, s.state.Reservation("jobs", "x"))
	}
}

// The pages of a lock have each holder once, whether their number or their size ends them.
func TestHoldersInPages(t *testing.T) {
	for _, c := range []struct{ holders, valueBytes, pages int }{{3, 1, 1}, {100, 1, 1}, {101, 1, 2}, {250, 1, 3}, {60, 4000, 2}} {
		s, namespace := New(), ""
		s.Apply(1, 1, ownAll())
		for i := range c.holders {
			s.Apply(1, 1, createCommand(numberedLease(i)))
			cmd := withValues(acquireCommand(numberedLease(i), "x", 0), "", strings.Repeat("v", c.valueBytes))
			wanted := cmd.GetAcquire().Locks[0]
			wanted.Mode, namespace = modeShared, wanted.Namespace
			s.Apply(1, 1, cmd)
		}
		listed, pages, last := 0, 0, uint64(0)
		for more := true; more; pages++ {
			v := s.LockAfter(namespace, "x", last)
			for _, h := range v.Holders {
				if h.Token <= last {
					t.Fatalf("%+v: token %d after %d", c, h.Token, last)
				}
				listed, last = listed+1, h.Token
			}
			more = v.MoreHolders
		}
		if listed != c.holders || pages != c.pages {
			t.Errorf("%+v: %d holders in %d pages", c, listed, pages)
		}
	}
}
