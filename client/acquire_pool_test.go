package client

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"lockd/api"
)

func TestPoolsAreEqualOnlyWithTheSameList(t *testing.T) {
	lists := [][]string{nil, {""}, {"a"}, {"a", "b"}, {"b", "a"}, {"ab"}, {"a,b"}, {"a\x00\x00\x00\x01b"}}
	positions := map[Want]int{}
	for i, list := range lists {
		positions[Pool("x", list...)] = i
	}
	for i, list := range lists {
		if want := Pool("x", list...); positions[want] != i || !slices.Equal(want.Pool.Names(), list) {
			t.Errorf("%q is taken for %q, and has the names %v", list, lists[positions[want]], want.Pool)
		}
	}
}

func TestWantsThatCannotBeSent(t *testing.T) {
	for message, wants := range map[string][]Want{
		"no resources":       {Pool("x")},
		"not valid UTF-8":    {Exclusive("y"), Pool("x", "a", "\xff")},
		"cannot be combined": {Exclusive("y"), {Name: "x", Supersede: true}},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			_, err := c.Lock(t.Context(), wants...)
			if err == nil || !strings.Contains(err.Error(), message) || len(f.all()) > 0 {
				t.Errorf("got %v after %d requests, want %q", err, len(f.all()), message)
			}
		})
	}
}

func TestSlotsInABatch(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
			response := f.apply(r, b)
			if b.Operations[0].Slots {
				response.Results[0].Slots = []int{0, 2}
			}
			return response
		}
		l, err := c.Lock(t.Context(), Want{Name: "a/gpus", Mode: ModePermit, Permits: 2, Limit: 4, Slots: true})
		if err != nil {
			t.Fatal(err)
		}
		l.Slots()[0] = 9
		if !slices.Equal(l.Slots(), []int{0, 2}) || l.Resources() != nil {
			t.Errorf("got %v and %q", l.Slots(), l.Resources())
		}
	})
}

func TestSlotsOfEachRoute(t *testing.T) {
	c := New()
	gpus := Want{Name: "routes/gpus", Mode: ModePermit, Permits: 2, Limit: 4, Slots: true}
	phones := Pool("routes/phones", "a", "b", "c")
	for _, tt := range []struct {
		wants     []Want
		slots     []int
		resources []string
	}{
		{[]Want{gpus}, []int{0, 1}, nil},
		{[]Want{phones}, []int{0}, []string{"a"}},
		{[]Want{{Name: phones.Name, Pool: phones.Pool}}, []int{1}, []string{"b"}},
		{[]Want{Pool("routes/with/slash", "z")}, []int{0}, []string{"z"}},
		{[]Want{Exclusive("other/x"), phones, gpus}, []int{2, 2, 3}, []string{"c"}},
		{[]Want{Permit("routes/plain", 2)}, nil, nil},
	} {
		l, err := c.TryLock(t.Context(), tt.wants...)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Unlock()
		if !reflect.DeepEqual(l.Slots(), tt.slots) || !reflect.DeepEqual(l.Resources(), tt.resources) {
			t.Errorf("%v: got %v and %q, want %v and %q", tt.wants, l.Slots(), l.Resources(), tt.slots, tt.resources)
		}
		if l.isExclusive {
			t.Errorf("%v counts as exclusive", tt.wants)
		}
	}
}
