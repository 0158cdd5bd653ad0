package clustercmd

import (
	"strings"
	"testing"

	"lockd/api"
)

func TestStatusShowsAStalledDisk(t *testing.T) {
	var out strings.Builder
	WriteNodes(&out, &api.Cluster{Nodes: []api.Node{{Name: "n1", Up: true}, {Name: "n2", Up: true, DiskStalled: true}}})
	rows := strings.Split(out.String(), "\n")
	if strings.Fields(rows[1])[1] != "yes" || strings.Fields(rows[2])[1] != "STALLED" {
		t.Errorf("got\n%s", &out)
	}
}
