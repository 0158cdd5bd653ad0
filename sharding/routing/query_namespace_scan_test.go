package routing

import (
	"slices"
	"testing"

	"lockd/sharding/shardpb"
)

// A merged page lacks no item between its first and its last one.
func TestMergedPages(t *testing.T) {
	page := func(more bool, names ...string) *shardpb.Page { return &shardpb.Page{Namespaces: names, More: more} }
	for name, tt := range map[string]struct {
		pages []*shardpb.Page
		names []string
		next  string
	}{
		"nothing":                  {[]*shardpb.Page{page(false), page(false)}, nil, ""},
		"all":                      {[]*shardpb.Page{page(false, "b"), page(false, "a", "c")}, []string{"a", "b", "c"}, ""},
		"twice":                    {[]*shardpb.Page{page(false, "a", "b"), page(false, "b", "c")}, []string{"a", "b", "c"}, ""},
		"too many":                 {[]*shardpb.Page{page(false, "a", "c"), page(false, "b", "d")}, []string{"a", "b", "c"}, "c"},
		"more":                     {[]*shardpb.Page{page(true, "a", "b", "c"), page(false)}, []string{"a", "b", "c"}, "c"},
		"one ends soon":            {[]*shardpb.Page{page(true, "a", "b", "c"), page(true, "a", "b", "d"), page(false, "e")}, []string{"a", "b", "c"}, "c"},
		"twice, and one ends soon": {[]*shardpb.Page{page(true, "a", "b"), page(true, "a", "b", "d")}, []string{"a", "b"}, "b"},
	} {
		if names, next := MergeNamespaces(tt.pages, 3); !slices.Equal(names, tt.names) || next != tt.next {
			t.Errorf("%s: %v, next %q", name, names, next)
		}
	}
}
