package lease

import "testing"

func TestOnlyALockInAnotherGroupListsANamespace(t *testing.T) {
	s := newScript(t)
	s.own("jobs")
	s.commands("create a\nacquire jobs/x a")
	if s.state.HasListedNamespaces() {
		t.Error("a lock in the home group has listed a namespace")
	}
	s.command("acquire far/x a")
	s.command("decide commit 2 a locks=far/x:7")
	if !s.state.HasListedNamespaces() {
		t.Error("a lock in another group has listed no namespace")
	}
}
