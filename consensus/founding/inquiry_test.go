package founding

import (
	"slices"
	"strings"
	"testing"
)

func TestDecide(t *testing.T) {
	for _, tt := range []struct {
		standings []Standing
		joinAddrs []string
		isRefused bool
	}{
		{[]Standing{Unknown, Unknown}, nil, false},
		{[]Standing{Unknown, "of a later release"}, nil, false},
		{[]Standing{Taken, Unknown}, nil, true},
		{[]Standing{Unknown, Vacant}, []string{"b"}, false},
		{[]Standing{Vacant, Taken}, []string{"a"}, false},
		{[]Standing{Vacant, Vacant}, []string{"a", "b"}, false},
	} {
		joinAddrs, err := Decide("n3", []string{"a", "b"}, tt.standings)
		if !slices.Equal(joinAddrs, tt.joinAddrs) || (err != nil) != tt.isRefused {
			t.Errorf("%v: got %v and %v", tt.standings, joinAddrs, err)
		}
		if err != nil && !strings.Contains(err.Error(), `"lockd cluster remove n3 --force"`) {
			t.Errorf("no command in %q", err)
		}
	}
}

func TestDecideRejoin(t *testing.T) {
	for _, tt := range []struct {
		standings []Standing
		joinAddrs []string
		isRefused bool
	}{
		{[]Standing{Unknown, Unknown}, nil, false},
		{[]Standing{Taken, Unknown}, []string{"a", "b"}, false},
		{[]Standing{Taken, Vacant}, []string{"b"}, false}, // a may be of the cluster from before a restore
		{[]Standing{Taken, Secured}, nil, true},
	} {
		joinAddrs, err := DecideRejoin("n3", []string{"a", "b"}, tt.standings)
		if !slices.Equal(joinAddrs, tt.joinAddrs) || (err != nil) != tt.isRefused {
			t.Errorf("%v: got %v and %v", tt.standings, joinAddrs, err)
		}
	}
}
