package clustercmd

import (
	"strings"
	"testing"

	"lockd/api"
)

func TestStatusSaysWhyANodeIsNoSpare(t *testing.T) {
	voters := []string{"n1", "n2", "n3"}
	var out strings.Builder
	writeStatus(&out, &api.Cluster{
		Nodes: []api.Node{
			{Name: "n1", Up: true, ClockOffsetMillis: -90000}, {Name: "n2", Up: true, DataLost: true},
			{Name: "n3", Up: true},
		},
		Groups: []api.Group{
			{Leader: "n1", Replicas: voters, Behind: []string{"n3"}},
			{ID: 1, Leader: "n1", Replicas: voters, ProgressUnknown: true},
		},
	})
	for _, want := range []string{
		"TOLERATES NO FURTHER FAILURE", "DATA LOST: n2 ", "BEHIND: n3 does not keep up in 1 of 2 groups",
		"UNKNOWN: 1 of 2 groups", "WRONG CLOCK: n1 has a clock that is 1m30s behind the majority",
	} {
		if !strings.Contains(out.String(), "\n"+want) {
			t.Errorf("no line begins with %q:\n%s", want, &out)
		}
	}
}
