package sharding

import (
	"strings"
	"testing"

	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

func TestValidateReportsAllErrors(t *testing.T) {
	members := []routing.Member{{Name: "n1"}, {Name: "n1"}}
	for _, good := range []Config{
		{Name: "n1", Cluster: systemgroup.Config{InitialMembers: members[:1], GroupCount: 1}},
		{Name: "n2", Cluster: systemgroup.Config{GroupCount: 1}, Join: JoinConfig{Addrs: []string{"n1:7000"}}},
	} {
		if err := good.Validate(); err != nil {
			t.Errorf("%s: %v", good.Name, err)
		}
	}
	bad := Config{Name: "n2", Cluster: systemgroup.Config{InitialMembers: members}}
	for _, want := range []string{`"n1" is named twice`, `"n2" is not among`, "0 data groups"} {
		if err := bad.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v says nothing of %s", err, want)
		}
	}
}
