package clientcmd

import (
	"slices"
	"testing"

	"lockd/internal/holding"
)

func TestOnlyRealLeasesAreNamedAsHeld(t *testing.T) {
	const id = "990kv61npojr1fa70ejum20mhbfisfvq"
	t.Setenv(outerRunsVariable, "")
	for value, want := range map[string][]string{id + ".eJo0NsakZYCyDXHExO7kFw\n": {id}, "null": nil, "x.y": nil, "": nil} {
		t.Setenv(leaseVariable, value)
		if got := holding.Inherited(withInheritedLeases(t.Context())); !slices.Equal(got, want) {
			t.Errorf("%s=%q names %q, want %q", leaseVariable, value, got, want)
		}
	}
}
