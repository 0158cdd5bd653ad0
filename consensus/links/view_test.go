package links

import (
	"slices"
	"testing"
)

func TestLacking(t *testing.T) {
	for name, tt := range map[string]struct {
		view View // of node 1
		want []uint64
	}{
		"alone":                    {View{}, nil},
		"five healthy nodes":       {View{2: 4, 3: 4, 4: 4, 5: 4}, nil},
		"one of five is dead":      {View{2: 3, 3: 3, 4: 3}, nil},
		"two peers are cut apart":  {View{2: 1, 3: 1}, []uint64{2, 3}},
		"this node lacks a link":   {View{2: 2}, []uint64{1}},
		"a dead node and a cut":    {View{2: 3, 3: 2, 4: 2}, []uint64{3, 4}},
		"a peer is yet to respond": {View{2: 2, 3: Unreported}, []uint64{3}},
	} {
		if got := tt.view.Lacking(1); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
