package private_test

import (
	"testing"

	"lockd/internal/private"
)

type counter struct {
	counterAccess
	count int
}

type counterAccess = private.Access[*counter, counterView]

var _ = counter{}.counterAccess

type counterView struct{ Owner *counter }

func (v counterView) Add(n int) { v.Owner.count += n }

type adder interface{ Add(int) }

func TestViewsDoNotAllocate(t *testing.T) {
	shared := new(counter)
	allocations := testing.AllocsPerRun(10, func() {
		var local counter
		private.Of(&local).Add(2)
		view, _ := private.As[adder](shared)
		view.Add(local.count)
	})
	if allocations != 0 || shared.count != 22 { // AllocsPerRun adds a run to warm up
		t.Errorf("%v allocations, count %d", allocations, shared.count)
	}
}

func TestAs(t *testing.T) {
	for _, tt := range []struct {
		name  string
		value any
		want  bool
	}{
		{"the view implements it", new(counter), true},
		{"the value implements it", counterView{}, true},
		{"no view", 1, false},
		{"the view of an embedded value", struct{ *counter }{new(counter)}, false},
		{"nil", nil, false},
	} {
		if _, got := private.As[adder](tt.value); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}
