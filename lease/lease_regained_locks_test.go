package lease

import (
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

// newRegainScript returns groups of a format. Group a owns jobs and has the lease a, and group b owns far.
func newRegainScript(t *testing.T, format uint64) formatScript {
	s := formatScript{newScript(t), format}
	s.do("group b", "own far", "group a", "own jobs", "create a")
	return s
}

func (s formatScript) holds(namespace, lock string) bool {
	return s.state.HoldsLock(s.leases["a"], namespace, lock)
}

// regainRemotely gives the lease a the lock far/x with token 2, after its home has noted the loss of token 1.
func (s formatScript) regainRemotely() {
	s.do("lose far/x a token=1", "group b", "acquire far/x a here", "group a", "register far a ticket=1",
		"group b", "acquire far/x a here ticket=1 number=1 key=k attempt=1/1")
}

// S1: the client may still rely on the grant that it has lost, so the grant that ends the report of the loss stays.
func TestR24RegainedLockStaysExceptInOldFormats(t *testing.T) {
	atHome := func(lines ...string) func(formatScript) bool {
		return func(s formatScript) bool {
			s.do("acquire jobs/x a", "force jobs/x delay=0s")
			s.do(lines...)
			if s.holds("jobs", "y") {
				s.t.Error("a lock that was never lost stays too")
			}
			return s.holds("jobs", "x")
		}
	}
	for name, staysHeld := range map[string]func(formatScript) bool{
		"withdrawn": atHome("acquire jobs/x,jobs/y a key=k", "acquire jobs/x,jobs/y a key=k withdraw"),
		"unclaimed": atHome("acquire jobs/x a key=k", "cancel jobs/x a reason=node unclaimed=k index=4"),
		"cancelled": atHome("acquire jobs/x a numbered attempt=1/1 try=1",
			"cancel jobs/x a reason=client numbered attempt=1/1 try=1"),
		"from the queue": atHome("acquire jobs/x b oneshot", "acquire jobs/x a wait=9s attempt=1/1",
			"release jobs/x b", "cancel jobs/x a reason=node attempt=1/1"),
		"by a transaction": func(s formatScript) bool {
			s.do("lose far/x a token=1", "acquire far/x a attempt=1/1", "decide commit 1 a locks=far/x:2",
				"group b", "acquire far/y b oneshot ns=far", "prepare 1 far/x a")
			s.moveFar() // finishes the transaction
			s.do("cancel far/x a reason=client attempt=1/1")
			return s.holds("far", "x")
		},
		"moved home before its confirmation": func(s formatScript) bool {
			s.regainRemotely()
			s.moveFar()
			s.do("acquire far/x a here key=k withdraw")
			return s.holds("far", "x")
		},
	} {
		for format, want := range map[uint64]bool{6: false, 7: true} {
			t.Run(fmt.Sprint(name, " in format ", format), func(t *testing.T) {
				s := newRegainScript(t, format)
				if got := staysHeld(s); got != want || s.state.HasLostLocks() {
					t.Errorf("held: %t, want %t; listed as lost: %t", got, want, s.state.HasLostLocks())
				}
			})
		}
	}
}

func TestR24KeepGrantsReportsOnlyWhatStays(t *testing.T) {
	const withdraw = "acquire far/x a here key=k withdraw"
	for name, c := range map[string]struct {
		before []string
		grants string
		code   leasepb.Code
		isKept bool
	}{
		"held":           {grants: "far/x:2", isKept: true},
		"another token":  {grants: "far/x:1"},
		"withdrawn":      {before: []string{withdraw}, grants: "far/x:2"},
		"another group":  {grants: "jobs/x:2", code: leasepb.Code_WRONG_GROUP},
		"two namespaces": {grants: "far/x:2,jobs/x:2", code: leasepb.Code_INVALID},
	} {
		s := newRegainScript(t, Format)
		s.regainRemotely()
		s.do(c.before...)
		got := s.result("keep a locks=" + c.grants)
		s.do(withdraw)
		if got.Code != c.code || (len(got.Grants) == 1) != c.isKept || s.holds("far", "x") != c.isKept {
			t.Errorf("%s: got %v; held after a withdrawal: %t", name, got, s.holds("far", "x"))
		}
	}
}
